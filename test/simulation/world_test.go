// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/testkit/simnet"
)

// wellAfter is how long after the last fault all nodes must be ready.
const wellAfter = 3 * time.Minute

var simulationStart = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// TestMain looks a name up: else package net keeps a channel of the bubble that does so first.
func TestMain(m *testing.M) {
	_, _ = net.LookupHost("localhost")
	os.Exit(m.Run())
}

// world is what a life needs.
type world struct {
	*testing.T
	seed     uint64
	net      *simnet.Net
	dir      string
	config   string // of all nodes
	logger   *slog.Logger
	machines []*machine
	dead     sync.WaitGroup    // processes that were killed
	born     int               // nodes that there were
	leaders  map[uint64]string // by term; of watchLeaders
	noRoom   []time.Time       // when all disks were full: what a rule cannot record then is lost, as it is with one Prometheus
	alone    []time.Time       // when the majority was lost
	back     bool              // disks go back to earlier states
	storageFlags
}

// live lets a cluster live through some faults of a seed.
func live(t *testing.T, seed uint64, faults []int) {
	inWorld(t, seed, len(faults), func(w *world) { w.live(faults) })
}

// inWorld plays in simulated time.
func inWorld(t *testing.T, seed uint64, faults int, play func(w *world)) {
	parent := "/dev/shm"
	if _, err := os.Stat(parent); err != nil {
		parent = ""
	}
	dir, err := os.MkdirTemp(parent, "deucalion-simulation-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	real := time.Now()
	var simulated time.Duration
	defer func() {
		if r := recover(); r != nil && !onlyTransfers() {
			panic(r)
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(simulationStart)) // a bubble begins in the year 2000
		start := time.Now()
		level := slog.LevelError + 4
		if os.Getenv("DEUCALION_SIMULATION_LOG") != "" {
			level = slog.LevelInfo
		}
		w := &world{
			T: t, seed: seed, dir: dir, net: simnet.New(seed, 100*time.Microsecond, 300*time.Microsecond), leaders: map[uint64]string{},
			logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})),
		}
		play(w)
		simulated = time.Since(start)
		time.Sleep(time.Minute) // what lives a little longer than its node ends
	})
	t.Logf("%d faults in %s, which took %s", faults, simulated.Round(time.Second), time.Since(real).Round(time.Second))
}

// onlyTransfers tells whether nothing is left of a bubble but goroutines that Raft forgets when the leadership ends in the middle of a
// transfer (hashicorp/raft#696).
func onlyTransfers() bool {
	all := make([]byte, 16<<20)
	all = all[:runtime.Stack(all, true)]
	for one := range strings.SplitSeq(string(all), "\n\n") {
		if strings.Contains(one, "synctest bubble") && !strings.Contains(one, "leadershipTransfer(") && !strings.Contains(one, "raft.(*Raft).leaderLoop.func2") {
			return false
		}
	}
	return true
}

// rng is the source of one part of the world: leaving out one fault changes no other one.
func (w *world) rng(part, i int) *rand.Rand {
	return rand.New(rand.NewPCG(w.seed, uint64(part)<<32|uint64(i)))
}

func (w *world) addresses() (out []string) {
	for _, m := range w.machines {
		out = append(out, m.address())
	}
	return out
}

// peers returns the addresses that a node is started with: none for a single node.
func (w *world) peers() []string {
	if len(w.machines) == 1 {
		return nil
	}
	return w.addresses()
}

func (w *world) live(faults []int) {
	x := &weather{w: w}
	defer x.serve()()
	w.begin()
	defer w.end()
	w.awaitWell()
	ctx, cancel := context.WithCancel(w.Context())
	var wait sync.WaitGroup
	defer wait.Wait()
	defer cancel()
	wait.Go(func() { w.watchLeaders(ctx) })
	wait.Go(func() { x.live(ctx, w.rng(3, 0)) })
	twins := &pair{w: w}
	for i, name := range []string{"a", "b"} {
		wait.Go(func() { twins.replica(ctx, name, w.rng(9, i)) })
	}
	l := startLoad(w, 6, 3)
	defer l.finish()
	for _, i := range faults {
		w.strike(i)
		if w.Failed() {
			return
		}
	}
	w.awaitWell()
	l.finish()
	cancel()
	wait.Wait()
	x.finish()
	final := w.settle()
	registers := maps.Clone(final)
	maps.DeleteFunc(registers, func(key string, _ []sample) bool { return !strings.HasPrefix(key, `{__name__="register"`) })
	l.judge(registers)
	x.judge()
	x.judgeSeries(final)
	twins.judge(final[pairLabels().String()])
	w.Logf("%d terms with a leader", len(w.leaders))
}

// begin forms a cluster of three.
func (w *world) begin() { w.beginWith(3) }

func (w *world) beginWith(nodes int) {
	if w.config == "" {
		w.writeConfig()
	}
	for i := range nodes {
		w.machines = append(w.machines, &machine{w: w, ip: fmt.Sprintf("10.0.0.%d", i+1), expect: nodes})
	}
	for _, m := range w.machines {
		w.born++
		m.id = fmt.Sprintf("n%d", w.born)
		m.dir = filepath.Join(w.dir, m.id+"-1")
		if err := os.Mkdir(m.dir, 0o755); err != nil {
			w.Fatal(err)
		}
		m.start()
	}
}

func (w *world) writeConfig() {
	rules := filepath.Join(w.dir, "rules.yml")
	if err := os.WriteFile(rules, []byte(ruleFile), 0o644); err != nil {
		w.Fatal(err)
	}
	w.config = configuration(rules)
}

// end stops all nodes.
func (w *world) end() {
	w.net.Cut(false)
	w.net.Slow(nil)
	for _, m := range w.machines {
		if m.running.Load() != nil {
			m.stop()
		}
	}
	w.dead.Wait()
}

// reports are the newest that the nodes have of each other, by id.
func (w *world) reports() map[string][]peers.Report {
	out := map[string][]peers.Report{}
	for _, m := range w.machines {
		_ = m.use(func(p *process) error {
			for id, r := range p.cluster.Reports() {
				out[id] = append(out[id], r)
			}
			return nil
		})
	}
	return out
}

// watchLeaders holds that a term has one leader, by what the nodes say of themselves.
func (w *world) watchLeaders(ctx context.Context) {
	for ; ctx.Err() == nil; pause(ctx, 200*time.Millisecond) {
		for id, reports := range w.reports() {
			for _, r := range reports {
				if !r.Leader {
					continue
				}
				if other, ok := w.leaders[r.Term]; ok && other != id {
					w.Errorf("term %d has two leaders, %s and %s", r.Term, other, id)
				}
				w.leaders[r.Term] = id
			}
		}
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// awaitWell waits until all nodes are ready and have a vote.
func (w *world) awaitWell() {
	w.Helper()
	var ill string
	for start := time.Now(); time.Since(start) < wellAfter; time.Sleep(100 * time.Millisecond) {
		w.revive()
		if ill = w.ill(); ill == "" {
			return
		}
	}
	w.Fatalf("%s after the last fault %s", wellAfter, ill)
}

// ill says what is wrong with the cluster.
func (w *world) ill() string {
	said := w.reports()
	for _, m := range w.machines {
		err := m.use(func(p *process) error {
			if err := p.cluster.Ready(); err != nil {
				return err
			}
			if n := len(p.cluster.Servers()); n != len(w.machines) {
				return fmt.Errorf("the cluster has %d members", n)
			}
			if !slices.Contains(p.cluster.Voters(), m.id) || len(w.machines) > 1 && (len(said[m.id]) == 0 || !said[m.id][0].Votes()) {
				return errors.New("it has no vote")
			}
			return nil
		})
		if err != nil {
			return fmt.Sprintf("%s is not well: %v", m.id, err)
		}
	}
	return ""
}

// settle holds the data of all nodes against each other, and returns them. Targets are scraped meanwhile, so only what was read at one
// log index is compared.
func (w *world) settle() map[string][]sample {
	for start := time.Now(); time.Since(start) < wellAfter; time.Sleep(time.Second) {
		var all []reading
		for _, m := range w.machines {
			err := m.use(func(p *process) (err error) {
				ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
				defer cancel()
				if err := p.catchUp(ctx); err != nil {
					return err
				}
				if n := p.metric("deucalion_cluster_digest_mismatch"); n != 0 {
					w.Errorf("digests of %s differ from the others'", m.id)
				}
				r := reading{id: m.id}
				r.index, _ = p.fsm.Applied()
				if r.data, err = p.dump(labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+")); err != nil {
					return err
				}
				if now, _ := p.fsm.Applied(); now != r.index {
					r.index = 0
				}
				all = append(all, r)
				return nil
			})
			if err != nil {
				w.Errorf("%s: %v", m.id, err)
				return nil
			}
		}
		first := all[0]
		if !slices.ContainsFunc(all, func(r reading) bool { return r.index == 0 || r.index != first.index }) {
			for _, r := range all[1:] {
				if a, b := textOf(first.data), textOf(r.data); a != b {
					w.Errorf("the data of %s and %s differ at index %d: %s", first.id, r.id, r.index, difference(a, b))
				}
			}
			return first.data
		}
	}
	w.Errorf("the nodes were never seen at one log index")
	return nil
}

// reading is what a node had at a log index, 0 if that moved meanwhile.
type reading struct {
	id    string
	index uint64
	data  map[string][]sample
}

// struck tells whether one of the times is between from and to, or shortly before.
func (w *world) struck(times []time.Time, from, to int64) bool {
	return slices.ContainsFunc(times, func(at time.Time) bool {
		return at.UnixMilli() <= to && at.Add(time.Minute).UnixMilli() >= from
	})
}

// difference is the first row that only one of two texts has, around the place where they part.
func difference(a, b string) string {
	i := 0
	for i < min(len(a), len(b)) && a[i] == b[i] {
		i++
	}
	row := strings.LastIndex(a[:i], "\n") + 1
	around := func(s string) string {
		return s[row:min(row+80, i)] + " ... " + s[max(row, i-60):min(len(s), i+60)]
	}
	return fmt.Sprintf("%q and %q", around(a), around(b))
}

func textOf(all map[string][]sample) string {
	rows := make([]string, 0, len(all))
	for k, v := range all {
		rows = append(rows, fmt.Sprint(k, v))
	}
	slices.Sort(rows)
	return strings.Join(rows, "\n")
}
