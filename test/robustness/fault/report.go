// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/ledger"
)

// Report is the result of a run.
type Report struct {
	Seed    uint64    `json:"seed"`
	Date    time.Time `json:"date"`
	Seconds float64   `json:"seconds"` // time under load
	// Samples that the ledger's writers would have sent without faults.
	Offered   int            `json:"offered"`
	Sent      int            `json:"sent"`
	Acked     int            `json:"acknowledged"`
	Lost      int            `json:"lost"`   // acknowledged samples that are missing, on the worst node
	Ghosts    int            `json:"ghosts"` // stored samples that were never sent or were altered
	Digests   int            `json:"digests_equal"`
	Registers RegisterCounts `json:"registers"`
	Effects   Effects        `json:"partition_effects"`
	Findings  []string       `json:"findings"`
	Kinds     []Row          `json:"faults"`
	Rounds    []Round        `json:"rounds"`

	lost, ghosts map[string]int // counts by node name
}

// Round describes one injected fault and its effect on clients.
type Round struct {
	Fault   string    `json:"fault"`
	Detail  string    `json:"detail"`
	Begin   time.Time `json:"begin"`
	End     time.Time `json:"end"`
	Effects Effects   `json:"partition_effects"`
	// time from the end of the fault until all nodes were ready and writes had resumed.
	Recovery time.Duration `json:"recovery_ns"`
	Sent     int           `json:"sent"`
	Acked    int           `json:"acknowledged"`
	Lost     int           `json:"lost"`
	Ghosts   int           `json:"ghosts"`
	Writes   time.Duration `json:"write_gap_ns"`
	Reads    time.Duration `json:"read_gap_ns"`
	Linear   time.Duration `json:"linearizable_read_gap_ns"`
	// Failed is the number of failed reads through the load balancer, and Why is the last error.
	Failed int    `json:"failed_balanced_reads"`
	Why    string `json:"why,omitempty"`
}

// String formats the round for the test log.
func (r Round) String() string {
	text := fmt.Sprintf("%d of %d samples acknowledged, no write for %s, no read for %s, no linearizable read for %s, recovered %s after the fault",
		r.Acked, r.Sent, short(r.Writes), short(r.Reads), short(r.Linear), short(r.Recovery))
	if r.Effects != (Effects{}) {
		text += ", " + r.Effects.String()
	}
	if r.Failed > 0 {
		text += fmt.Sprintf(", %d reads through the balancer failed, the last with %s", r.Failed, r.Why)
	}
	return text
}

// Row summarizes the rounds of one kind of fault.
type Row struct {
	Fault    string        `json:"fault"`
	Rounds   int           `json:"rounds"`
	Sent     int           `json:"sent"`
	Acked    int           `json:"acknowledged"`
	Lost     int           `json:"lost"`
	Ghosts   int           `json:"ghosts"`
	Median   time.Duration `json:"median_write_gap_ns"`
	Writes   time.Duration `json:"longest_write_gap_ns"`
	Reads    time.Duration `json:"longest_read_gap_ns"`
	Linear   time.Duration `json:"longest_linearizable_read_gap_ns"`
	Failed   int           `json:"failed_balanced_reads"`
	Recovery time.Duration `json:"longest_recovery_ns"`
}

func newReport(o Options) *Report {
	return &Report{Seed: o.Seed, Date: time.Now().UTC(), lost: map[string]int{}, ghosts: map[string]int{}}
}

func short(d time.Duration) string { return d.Round(10 * time.Millisecond).String() }

// Passed reports whether the run has found no problems so far.
func (r *Report) Passed() bool { return len(r.Findings) == 0 && r.Lost == 0 && r.Ghosts == 0 }

// addFindings records findings. The report keeps at most 100.
func (r *Report) addFindings(found ...string) {
	r.Findings = append(r.Findings, found[:min(len(found), max(0, 100-len(r.Findings)))]...)
}

// blame attributes the findings of an audit to the rounds in which the samples were sent.
func (r *Report) blame(n *Node, found ledger.Findings) {
	for _, one := range found {
		if round := r.roundAt(one.T); round != nil {
			if one.Lost {
				round.Lost++
			} else {
				round.Ghosts++
			}
		}
	}
	lost, ghosts := found.Count()
	r.lost[n.Name] += lost
	r.ghosts[n.Name] += ghosts
	r.Lost, r.Ghosts = max(r.Lost, r.lost[n.Name]), max(r.Ghosts, r.ghosts[n.Name])
	for _, text := range found.Strings(5) {
		r.addFindings(n.Name + ": " + text)
	}
}

// roundAt returns the round that contains the timestamp t (in milliseconds), or nil. Each round
// lasts until the next one begins.
func (r *Report) roundAt(t int64) *Round {
	i, _ := slices.BinarySearchFunc(r.Rounds, t, func(one Round, t int64) int {
		if one.Begin.UnixMilli() <= t {
			return -1
		}
		return 1
	})
	if i == 0 {
		return nil
	}
	return &r.Rounds[i-1]
}

// summarize fills in Kinds and Effects. It records a finding if an effect is missing, or if the
// acknowledged share is below floor.
func (r *Report) summarize(floor float64) {
	byName := map[string][]Round{}
	for _, one := range r.Rounds {
		byName[one.Fault] = append(byName[one.Fault], one)
		r.Effects.add(one.Effects)
	}
	if r.Passed() { // A finding ends a run early.
		r.addFindings(r.Effects.missing()...)
	}
	for _, f := range Faults() { // Keep the order of Faults.
		if rounds := byName[f.Name]; rounds != nil {
			r.Kinds = append(r.Kinds, sum(f.Name, rounds))
		}
	}
	if share := r.Share(); share < floor {
		r.addFindings(fmt.Sprintf("throughput: %.0f %% of the offered samples were acknowledged, less than %.0f %%", 100*share, 100*floor))
	}
}

// Share returns the fraction of the offered samples that was acknowledged.
func (r *Report) Share() float64 { return float64(r.Acked) / float64(max(r.Offered, 1)) }

func sum(name string, rounds []Round) Row {
	row := Row{Fault: name, Rounds: len(rounds)}
	var writes []time.Duration
	for _, one := range rounds {
		row.Sent += one.Sent
		row.Acked += one.Acked
		row.Lost += one.Lost
		row.Ghosts += one.Ghosts
		row.Failed += one.Failed
		row.Writes, row.Reads = max(row.Writes, one.Writes), max(row.Reads, one.Reads)
		row.Linear, row.Recovery = max(row.Linear, one.Linear), max(row.Recovery, one.Recovery)
		writes = append(writes, one.Writes)
	}
	slices.Sort(writes)
	row.Median = writes[len(writes)/2]
	return row
}

// Markdown formats the report as a summary and a table.
func (r *Report) Markdown() string {
	var b strings.Builder
	fmt.Fprintf(&b, "Seed %d, %s: %d faults in %s under load, %d samples sent, "+
		"%d acknowledged (%.0f %% of the offered load), %d lost, %d ghosts.\n\n",
		r.Seed, r.Date.Format(time.DateOnly), len(r.Rounds), (time.Duration(r.Seconds) * time.Second).String(),
		r.Sent, r.Acked, 100*r.Share(), r.Lost, r.Ghosts)
	fmt.Fprintf(&b, "Registers: %d writes, %d linearizable reads, %d bounded and %d local reads, "+
		"%d read-your-writes reads, %d reads through the balancer failed, "+
		"%d operations checked as linearizable. Consistency checks passed: %d.\n",
		r.Registers.Writes, r.Registers.Linearizable, r.Registers.Bounded, r.Registers.Local,
		r.Registers.MinIndex, r.Registers.BalancerErrs, r.Registers.Judged, r.Digests)
	fmt.Fprintf(&b, "\nPartitions: %s.\n", r.Effects)
	b.WriteString("\n| fault | rounds | samples sent | acknowledged | lost | ghosts | " +
		"median write gap | longest write gap | longest read gap | longest linearizable read gap | " +
		"failed reads through the balancer | longest recovery |\n" +
		"|---|---|---|---|---|---|---|---|---|---|---|---|\n")
	for _, k := range r.Kinds {
		fmt.Fprintf(&b, "| %s | %d | %d | %d | %d | %d | %s | %s | %s | %s | %d | %s |\n", k.Fault, k.Rounds, k.Sent, k.Acked, k.Lost, k.Ghosts,
			tenths(k.Median), tenths(k.Writes), tenths(k.Reads), tenths(k.Linear), k.Failed, tenths(k.Recovery))
	}
	if len(r.Findings) > 0 {
		b.WriteString("\nFindings:\n\n")
		for _, f := range r.Findings {
			fmt.Fprintf(&b, "- %s\n", f)
		}
	}
	return b.String()
}

func tenths(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }

// Write writes the report to dir, as name.md and name.json.
func (r *Report) Write(dir, name string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	text, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, name+".json"), text, 0o644); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, name+".md"), []byte(r.Markdown()), 0o644)
}
