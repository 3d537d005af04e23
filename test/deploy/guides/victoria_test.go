// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

const (
	victoriaAddr = "127.0.0.1:8428"
	// A sender switches by going from the vmagent that writes only to VictoriaMetrics to the one that
	// has the flags of the page.
	oldAgent, switchedAgent = "127.0.0.1:8429", "127.0.0.1:8430"
)

// route says which systems have received a sample.
type route int

const (
	toVictoria route = iota
	toBoth
	toCluster
)

// sentSample is a sample that a sender has written.
type sentSample struct {
	series labels.Labels
	t      int64
	v      float64
	route  route
}

// victoriaHistory returns the samples of three senders, which switch at different times.
func victoriaHistory(now time.Time) (all []sentSample) {
	add := func(sender string, at time.Time, step int, to route) {
		// With 15 digits, VictoriaMetrics rounds the value, but vmagent still parses it exactly.
		sum := float64(123456789012345+step*98765432109) / 1e11
		for name, v := range map[string]float64{"request_seconds_sum": sum, "scrape_duration_seconds": 0.25, "quota": math.Inf(1)} {
			all = append(all, sentSample{labels.FromStrings("__name__", name, "job", "migrated", "sender", sender), at.UnixMilli(), v, to})
		}
		if to != toCluster { // The text endpoint would change the spelling of le.
			bucket := labels.FromStrings("__name__", "request_seconds_bucket", "job", "migrated", "sender", sender, "le", "1")
			all = append(all, sentSample{bucket, at.UnixMilli(), float64(step), to})
		}
	}
	for sender, switchStep := range map[string]int{"early": 10, "late": 60, "flaky": 70} {
		add(sender, now.AddDate(0, 0, -25), 0, toVictoria) // Older than the default retention.
		for step := 1; step <= 90; step++ {
			to := toVictoria
			switch {
			case step >= switchStep:
				to = toBoth
			case sender == "flaky" && step%2 == 0: // The samples alternate, as those of two replicas would.
				to = toCluster
			}
			add(sender, now.Add(time.Duration(step-90)*20*time.Second), step, to)
		}
	}
	return all
}

// push sends samples in the text format to a vmagent or a node.
func (s *site) push(url, text string) {
	s.Helper()
	file := filepath.Join(s.TempDir(), "samples.prom")
	require.NoError(s, os.WriteFile(file, []byte(text), 0o644))
	s.run("curl -sS --fail --data-binary @" + file + " " + url + "/api/v1/import/prometheus")
}

// exported returns the migrated samples of a node by their series and time.
func (s *site) exported(node string) map[string]float64 {
	s.Helper()
	out := s.workstation.Must(s.T, operatorShell+`deucalion export --match='{job="migrated"}' --url=https://`+node+":9090 2>/dev/null")
	got := map[string]float64{}
	for line := range strings.Lines(strings.TrimSpace(out)) {
		var row struct {
			Metric     map[string]string
			Values     []json.RawMessage
			Timestamps []int64
		}
		require.NoError(s, json.Unmarshal([]byte(line), &row), line)
		for i, at := range row.Timestamps {
			v, err := strconv.ParseFloat(strings.Trim(string(row.Values[i]), `"`), 64)
			require.NoError(s, err)
			got[fmt.Sprint(labels.FromMap(row.Metric), at)] = v
		}
	}
	return got
}

// TestPageVictoriaMetrics migrates from a real VictoriaMetrics, and compares every sample.
func TestPageVictoriaMetrics(t *testing.T) {
	victoria, agent := harness.Build(t, framework.VictoriaMetrics), harness.BuildVMAgent(t)
	s := newSite(t)
	s.run(installNodes, startNodes, pushConfig)
	p := s.procedure(migrationPage, "## Migrate from VictoriaMetrics")
	local := strings.NewReplacer("victoria:8428", victoriaAddr).Replace
	var running sync.WaitGroup
	t.Cleanup(running.Wait) // The end of the test's context kills the programs.
	start := func(program, addr string, flags ...string) {
		command := fmt.Sprintf("%s -httpListenAddr=%s -memory.allowedBytes=100MB %s", program, addr, local(strings.Join(flags, " ")))
		running.Go(func() {
			out, err := s.workstation.Run(t.Context(), operatorShell+"cd operator\n"+command)
			if t.Failed() {
				t.Logf("$ %s\n%s%v", command, out, err)
			}
		})
		s.await("curl -sS "+addr+"/health", "OK")
	}
	start(victoria, victoriaAddr, "-storageDataPath=$HOME/victoria")
	start(agent, oldAgent, "-remoteWrite.tmpDataPath=$HOME/old", "-remoteWrite.url=http://victoria:8428/api/v1/write")

	s.run(addToTSDBSection("    retention: {time: 31d}\n"), pushConfig)
	flags := regexp.MustCompile(`(?m)^ *-remoteWrite\..*$`).FindAllString(p.text, -1)
	start(agent, switchedAgent, append(flags, "-remoteWrite.tmpDataPath=$HOME/switched")...)

	now := time.Now()
	history := victoriaHistory(now)
	texts, counts := map[route]string{}, map[route]int{}
	for _, x := range history {
		series := x.series.Get("__name__") + x.series.DropReserved(func(name string) bool { return name == "__name__" }).String()
		texts[x.route] += fmt.Sprintln(series, x.v, x.t)
		counts[x.route]++
	}
	latin1 := fmt.Sprintf("temperature{job=\"migrated\",room=\"K\xfcche\"} 21 %d\n", now.UnixMilli())
	s.push(oldAgent, texts[toVictoria]+latin1)
	s.push(switchedAgent, texts[toBoth])
	s.push("-K operator/curlrc https://node1:9090", texts[toCluster])
	// This takes the place of the ten minutes that the page waits.
	s.await("curl -sS "+victoriaAddr+"/internal/force_flush; curl -sS "+victoriaAddr+`/api/v1/export -d 'match[]={job="migrated"}' |`+
		`grep -ao '"timestamps":.*' | tr , '\n' | wc -l`, strconv.Itoa(counts[toVictoria]+counts[toBoth]+1))
	s.await(`deucalion export --match='{job="migrated"}' | jq -s 'map(.timestamps | length) | add'`, strconv.Itoa(counts[toBoth]+counts[toCluster]))

	out := s.run(local(p.command("api/v1/export -H")), p.command("deucalion import")+" 2>&1")
	require.Contains(t, out, "samples conflict", "VictoriaMetrics has rounded the values")
	require.Contains(t, out, "temperature", "the output names the series that is left out")

	for _, node := range nodeNames {
		got := s.exported(node)
		require.Len(t, got, len(history), node)
		for _, x := range history {
			key := fmt.Sprint(x.series, x.t)
			require.Contains(t, got, key, node)
			if x.route != toVictoria || math.IsInf(x.v, 0) {
				require.Equal(t, x.v, got[key], "%s on %s", key, node)
			} else {
				require.InEpsilon(t, x.v+1, got[key]+1, 1e-10, "%s on %s", key, node)
			}
		}
	}
}
