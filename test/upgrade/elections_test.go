// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// electionScript is a sequence of writes by HA replicas. The step "a30:low,inf=5" is a scrape of the
// series low and inf by replica a at second 30. The value defaults to the second, and "s" is a stale
// marker.
type electionScript struct {
	name, steps string
	// want lists the first samples that must be stored for series. More may follow, because the node
	// stores held samples once the other scripts have advanced its clock.
	series, want string
}

// electionScripts have other results below log format level 12. The recorded fixtures depend
// on them, so a script must not be changed.
var electionScripts = []electionScript{
	{
		"restarted_replica_ahead",
		"a0:rule=100 b0:rule=100 b20:rule=100 b40:rule=100 a60:rule=3 a80:rule=6 b60:rule=100",
		"rule", "0=100 20=100 40=100 60=100",
	},
	{
		"lost_end_of_pending",
		"a0:pending=1 b0:pending=1 a60:pending=1 b60:pending=1 a120:firing=1 b120:pending=1 a180:pending=1 b180:pending=s b180:firing=1",
		"pending", "0=1 60=1 120=s",
	},
	{
		"backlog_from_empty_disk",
		"b0:rule=100 a0:rule=100 b15:rule=100 b30:rule=100 a30:rule=3 a45:rule=6 a60:rule=9 a75:rule=12 a90:rule=15 a105:rule=18" +
			" b45:rule=100 b60:rule=100 b75:rule=100 b90:rule=100 b105:rule=100 a120:rule=21 b120:rule=100 a135:rule=24 b135:rule=100",
		"rule", "0=100 15=100 30=100 45=6 60=9 75=12 90=15 105=18 120=100 135=100",
	},
	{
		"dip_while_standby_lags",
		"a0:rule=100 b0:rule=100 a2:rule=100 b2:rule=100 a4:rule=100 a6:rule=100 a8:rule=100 a10:rule=100 a12:rule=100 b4:rule=100" +
			" a14:rule=3 a16:rule=100 a18:rule=100 a20:rule=100 a22:rule=100 b6:rule=100 a24:rule=100 a26:rule=100 a28:rule=100 a30:rule=100" +
			" b8:rule=100 b10:rule=100 b12:rule=100 b14:rule=100 b16:rule=100",
		"rule", "0=100 2=100 4=100 6=100 8=100 10=100 12=100 14=100 16=100",
	},
	{
		"counter_in_long_gap",
		"a0:total=100 a15:total=110 a30:total=150 a120:total=200 b65:total=140 b80:total=160",
		"total", "0=100 15=110 30=150 80=160 120=200",
	},
	{
		"renamed_sender",
		"a0:x b8:x a15:x a30:x a45:x a60:x c75:x=50 c90:x=49 c105:x=48",
		"x", "0=0 15=15 30=30 45=45 60=60 75=50 90=49 105=48",
	},
	{
		"copy_before_known_interval",
		"b20:low,inf a10:low b30:low,inf a10:inf",
		"inf", "20=20 30=30",
	},
	{
		"elected_replica_lags",
		"a0:x b0:x=0 a1:x b1:x=0 b2:x=0 b3:x=0 b4:x=0 b5:x=0 b6:x=0 a2:x b7:x=0 b8:x=0 b9:x=0 b10:x=0 b11:x=0 a3:x",
		"x", "0=0 1=1 2=2 3=3",
	},
}

// scriptLabels has the labels of the series that a script can name.
var scriptLabels = map[string][]string{
	"x":       {"__name__", "x"},
	"total":   {"__name__", "x_total"},
	"rule":    {"__name__", "job:x:increase1h"},
	"low":     {"__name__", "d_bucket", "le", "1"},
	"inf":     {"__name__", "d_bucket", "le", "+Inf"},
	"pending": {"__name__", "ALERTS", "alertstate", "pending"},
	"firing":  {"__name__", "ALERTS", "alertstate", "firing"},
}

// scriptStep is one write of a script.
type scriptStep struct {
	replica string
	series  []string
	second  int64
	value   float64
	newest  int64 // The highest second of the script so far.
}

func (s electionScript) parse(t *testing.T) (steps []scriptStep) {
	t.Helper()
	var newest int64
	for word := range strings.FieldsSeq(s.steps) {
		when, rest, _ := strings.Cut(word[1:], ":")
		names, text, _ := strings.Cut(rest, "=")
		second, err := strconv.ParseInt(when, 10, 64)
		require.NoError(t, err, word)
		v := math.Float64frombits(value.StaleNaN)
		if text != "s" {
			v, err = strconv.ParseFloat(cmp.Or(text, when), 64)
			require.NoError(t, err, word)
		}
		newest = max(newest, second)
		steps = append(steps, scriptStep{word[:1], strings.Split(names, ","), second, v, newest})
	}
	return steps
}

// scriptRun is a script with its own series, of which the first steps are in the snapshot and the
// others in the Raft log.
type scriptRun struct {
	electionScript
	all        []scriptStep
	inSnapshot int
}

// scriptRuns returns a run for each step of each script, so that the snapshot has every state that
// a script passes through.
func scriptRuns(t *testing.T) (runs []scriptRun) {
	t.Helper()
	for _, s := range electionScripts {
		steps := s.parse(t)
		for n := range steps {
			runs = append(runs, scriptRun{s, steps, n})
		}
	}
	return runs
}

// timestamp converts a second of the script. All runs share the clock of the node, which is its
// newest timestamp, so they are shifted to reach the snapshot at the same time.
func (r scriptRun) timestamp(second int64) int64 {
	return base + hour + (second-r.all[max(r.inSnapshot-1, 0)].newest)*1000
}

func (r scriptRun) labels(series string, more ...string) []prompb.Label {
	ls := client.Labels(slices.Concat(scriptLabels[series], more, []string{"run", fmt.Sprint(r.name, "/", r.inSnapshot)})...)
	slices.SortFunc(ls, func(a, b prompb.Label) int { return strings.Compare(a.Name, b.Name) })
	return ls
}

// checkScripts checks that each run has the result of the strict election rules.
func checkScripts(t *testing.T, data client.Data) {
	t.Helper()
	for _, r := range scriptRuns(t) {
		var got []string
		for _, x := range data[client.Key(r.labels(r.series))] {
			text := fmt.Sprint(math.Float64frombits(x.Bits))
			if x.Bits == value.StaleNaN {
				text = "s"
			}
			got = append(got, fmt.Sprint((x.T-r.timestamp(0))/1000, "=", text))
		}
		want := strings.Fields(r.want)
		assert.Equal(t, want, got[:min(len(got), len(want))], "%s with %d steps in the snapshot", r.name, r.inSnapshot)
	}
}

// TestElections restores HA elections from the snapshot of each release, and replays the rest of
// them from its log. Nodes of both versions apply the same log during an upgrade, so every decision
// must be the same.
func TestElections(t *testing.T) {
	forEachRecording(t, "elections", func(t *testing.T, release string) {
		s := prepareNodeWithFlags(t, []string{replicaLabelFlag})
		unpack(t, release, s.Dir)
		start(t, s)
		requireHeldLevel(t, s)
		got := queryResults(t, s)
		checkScripts(t, got.Data)
		requireSameResults(t, recorded(t, release), got)
	})
}
