// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// scriptSeries are the series that a script can name.
var scriptSeries = map[string]labels.Labels{
	"x":       labels.FromStrings("__name__", "x"),
	"total":   labels.FromStrings("__name__", "x_total"),
	"up":      labels.FromStrings("__name__", "up"),
	"rule":    labels.FromStrings("__name__", "job:x:increase1h"),
	"low":     labels.FromStrings("__name__", "d_bucket", "le", "1"),
	"low3":    labels.FromStrings("__name__", "d_bucket", "le", "1.0"),
	"mid":     labels.FromStrings("__name__", "d_bucket", "le", "5"),
	"inf":     labels.FromStrings("__name__", "d_bucket", "le", "+Inf"),
	"sum":     labels.FromStrings("__name__", "d_sum"),
	"pending": labels.FromStrings("__name__", "ALERTS", "alertstate", "pending"),
	"firing":  labels.FromStrings("__name__", "ALERTS", "alertstate", "firing"),
}

// play writes one entry for each word of script. "a30:low,inf=5" is a scrape of two series by
// replica a at second 30. The value defaults to the time, and "s" is a stale marker. The replica "-"
// is a writer without a replica label. It returns the number of rejected samples.
func play(t *testing.T, f *FSM, l *raftLog, script string) (rejected int) {
	t.Helper()
	for word := range strings.FieldsSeq(script) {
		when, rest, _ := strings.Cut(word[1:], ":")
		names, text, hasValue := strings.Cut(rest, "=")
		var at, v float64
		_, err := fmt.Sscan(when, &at)
		require.NoError(t, err)
		switch {
		case !hasValue:
			v = at
		case text == "s":
			v = math.Float64frombits(value.StaleNaN)
		default:
			_, err = fmt.Sscan(text, &v)
			require.NoError(t, err)
		}
		n := 0
		out := commit(t, f, l, func(b *Batch) {
			b.SetReplica(strings.Trim(word[:1], "-"))
			for name := range strings.SplitSeq(names, ",") {
				b.Series(scriptSeries[name])
				b.Add(storage.Sample{T: base + int64(at*1000), V: v})
				n++
			}
		})
		rejected += n - out.Floats
	}
	return rejected
}

// seen formats the samples of a script series in the notation of play. With a time, it includes the
// held samples that a PromQL query at that second would see.
func seen(t *testing.T, f *FSM, name string, at int64) string {
	t.Helper()
	q, err := f.Querier(0, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	var hints *promstorage.SelectHints
	if at > 0 {
		hints = &promstorage.SelectHints{Start: base - 3600_000, End: base + at*1000}
	}
	var ms []*labels.Matcher
	scriptSeries[name].Range(func(l labels.Label) { ms = append(ms, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value)) })
	var out []string
	set := q.Select(t.Context(), true, hints, ms...)
	for set.Next() {
		for it := set.At().Iterator(nil); it.Next() != chunkenc.ValNone; {
			ms, v := it.At()
			switch second := float64(ms-base) / 1000; {
			case value.IsStaleNaN(v):
				out = append(out, fmt.Sprint(second, "=s"))
			case v == second:
				out = append(out, fmt.Sprint(second))
			default:
				out = append(out, fmt.Sprint(second, "=", v))
			}
		}
	}
	require.NoError(t, set.Err())
	return strings.Join(out, " ")
}

// steady returns the script of replicas a and b scraping at offsets 0 and 8 from one second up to
// another.
func steady(from, to int, a, b string) (script string) {
	for at := from; at <= to; at += 15 {
		if a != "" {
			script += fmt.Sprintf(" a%d:%s", at, a)
		}
		if b != "" {
			script += fmt.Sprintf(" b%d:%s", at+8, b)
		}
	}
	return script + " "
}

func TestElection(t *testing.T) {
	const histogram = "low,inf"
	// Another writer advances the clock, which drives the sweeps.
	const timePasses = " -100:x -130:x -160:x -190:x -220:x -400:x -430:x"
	const backlog = "0 15 30 45 60 75 90 105 120 135 150 165 180 195 210 225 240 255 270"
	const standbyBacklog = "0 15 30 38 53 68 83 98 113 128 143 158 173 188 203 218 233"
	for name, c := range map[string]struct {
		script string
		want   map[string]string
	}{
		"no failback": {
			steady(0, 30, "x", "x") + steady(45, 75, "", "x") + steady(90, 105, "x", "x"),
			map[string]string{"x": "0 15 30 38 53 68 83 98 113"},
		},
		"a late start of the same scrape is a copy": {
			"a0:x b0:x a15:x b15:x a30:x b30.002:x b45:x b60:x b75:x",
			map[string]string{"x": "0 15 30 45 60 75"},
		},
		"a quick restart of the elected replica is not thinned": {
			"a0:x b1:x a2:x b3:x a4:x a4.3:x b5:x a6.3:x b7:x",
			map[string]string{"x": "0 2 4 4.3 6.3"},
		},
		"a missed scrape is filled": {
			steady(0, 30, "x", "x") + "b53:x a60:x b68:x",
			map[string]string{"x": "0 15 30 38 53 68"},
		},
		"a crash leaves no partial histogram": {
			steady(0, 30, histogram, histogram) + "a45:low" + steady(45, 60, "", histogram),
			map[string]string{"low": "0 15 30 38 53 68", "inf": "0 15 30 38 53 68"},
		},
		"queues deliver a backlog one after the other while the standby returns": {
			steady(0, 30, histogram, histogram) + "b53:low,inf=s" + steady(45, 75, histogram, "") + "b263:low,inf" +
				steady(90, 255, "low", "") + steady(90, 255, "inf", "") + "a270:low,inf b278:low,inf",
			map[string]string{"low": backlog, "inf": backlog},
		},
		"the standby delivers a backlog while the elected replica returns": {
			steady(0, 30, histogram, histogram) + "a240:low,inf" + steady(45, 225, "", "low") + steady(45, 225, "", "inf"),
			map[string]string{"low": standbyBacklog, "inf": standbyBacklog},
		},
		"a standby that returns first is stored after both replicas were down": {
			steady(0, 30, "x", "x") + "b203:x b218:x a227:x b233:x a242:x b248:x",
			map[string]string{"x": "0 15 30 38 203 218 233 248"},
		},
		// This is a documented limit of the frozen rules: the scrapes at 403 and 418 are lost.
		"one scrape between two crashes looks like a longer interval": {
			steady(0, 30, "x", "") + "a230:x -300:up -330:up -360:up b403:x b418:x a427:x b433:x a442:x b448:x",
			map[string]string{"x": "0 15 30 230 427 442"},
		},
		"the end of the target replaces a partial scrape": {
			"a0:low,inf b0.5:low,inf a2:low,inf b2.5:low,inf a4:low b4.5:low,inf=s b12.5:low,inf a14:low,inf b14.5:low,inf a16:low,inf",
			map[string]string{"low": "0 2 4.5=s 12.5 14.5", "inf": "0 2 4.5=s 12.5 14.5"},
		},
		"a whole scrape of a standby is preferred to a partial one": {
			"a0:low,inf b8:low,inf c9:low,inf a15:low,inf b23:low,inf c24:low,inf" +
				" a30:low,inf b38:low c39:low,inf c54:low,inf b53:low,inf c69:low,inf",
			map[string]string{"low": "0 15 30 39 54 69", "inf": "0 15 30 39 54 69"},
		},
		"a slow queue delays the whole scrape": {
			steady(0, 30, histogram, histogram) + "a45:low b53:low,inf a45:inf",
			map[string]string{"low": "0 15 30 45", "inf": "0 15 30 45"},
		},
		"a lone sender is not held": {
			steady(0, 15, histogram, "") + "a30:low a45:low a30:inf",
			map[string]string{"low": "0 15 30 45", "inf": "0 15 30"},
		},
		"a late queue completes its scrapes after a takeover": {
			steady(0, 15, histogram, "") + "a30:low a45:low" + steady(60, 105, "", histogram) + "a30:inf a45:inf",
			map[string]string{"low": "0 15 30 45 68 83 98 113", "inf": "0 15 30 45 68 83 98 113"},
		},
		"a late queue does not double a series that came from a standby": {
			steady(0, 165, "low", histogram) + steady(180, 210, "", histogram) + "a15:inf a30:inf",
			map[string]string{"inf": "8 23 38 53 68 83 98 113 128 143 158 173 188 203 218"},
		},
		"a counter does not go back": {
			steady(0, 15, "total", "total") + "a30:total=39" + steady(30, 60, "", "total"),
			map[string]string{"total": "0 15 30=39 53 68"},
		},
		"a reset at the takeover is kept": {
			steady(0, 30, "total", "") + "b23:total b38:total=1 b53:total=2 b68:total=3",
			map[string]string{"total": "0 15 30 38=1 53=2 68=3"},
		},
		"up follows a lagging replica": {
			steady(0, 15, "up=1", "up=1") + "a30:up=0 a45:up=0 b38:up=1 a60:up=0 a75:up=0 b53:up=1",
			map[string]string{"up": "0=1 15=1 23=1 38=1 53=1"},
		},
		"a missed scrape is filled while up is 0": {
			steady(0, 30, "up=0", "up=0") + "b53:up=0 a60:up=0 b68:up=0",
			map[string]string{"up": "0 15=0 30=0 38=0 53=0 68=0"},
		},
		"a reset before the last stored sample is kept": {
			steady(0, 15, "total=100", "total=100") + "b29:total=1 a30:total=100 b44:total=2 b59:total=3 b74:total=4",
			map[string]string{"total": "0=100 15=100 30=100 44=2 59=3 74=4"},
		},
		"a marker fills a long gap": {
			steady(0, 15, "x", "x") + "a30:x b38:x=s a120:x",
			map[string]string{"x": "0 15 30 38=s 120"},
		},
		"an old marker does not end a series": {
			steady(0, 15, "total", "total") + "b38:total=s" + steady(30, 90, "total", "") + "-130:x -160:x -190:x -220:x",
			map[string]string{"total": "0 15 30 45 60 75 90"},
		},
		"a partial scrape waits for the markers of a removed target": {
			"a0:low,inf b90:low,inf a180:low,inf b270:low,inf a360:low,inf b450:low -600:x -700:x -780:x a540:low,inf=s" +
				" b630:low=s -1200:x -1300:x -1800:x",
			map[string]string{"low": "0 180 360 540=s", "inf": "0 180 360 540=s"},
		},
		"a slow queue resumes a family that has ended": {
			"a0:firing=1 b0:firing=1 a15:firing=s b15:firing=s b60:firing=1 b30:pending=1 b45:pending=1 b60:pending=s",
			map[string]string{"pending": "30=1 45=1 60=s", "firing": "0=1 15=s 60=1"},
		},
		"the firing state arrives after the end of the pending one": {
			"a0:pending=1 b0:pending=1 a15:pending=s b15:pending=s b15:firing=1 b30:firing=1",
			map[string]string{"pending": "0=1 15=s", "firing": "15=1 30=1"},
		},
		"the end of the pending state does not confirm the end of an alert": {
			"a0:pending=1 b0:pending=1 a15:pending=s a15:firing=1 a30:firing=s b15:pending=s b15:firing=1 b30:firing=1",
			map[string]string{"firing": "15=1 30=1"},
		},
		"a restart does not make a lagging standby look dead": {
			"a0:firing=1 b0:firing=1 a15:firing=1 b15:firing=1 a60:pending=1 b30:firing=1 b45:firing=1 b60:firing=1",
			map[string]string{"pending": "", "firing": "0=1 15=1 30=1 45=1 60=1"},
		},
		"up is 0 once both agree": {
			steady(0, 15, "up=1", "up=1") + "a30:up=0 b38:up=0 a45:up=0",
			map[string]string{"up": "0=1 15=1 30=0 45=0"},
		},
		"the survivor's marker": {
			steady(0, 30, "total", "total") + "b53:total=s" + timePasses,
			map[string]string{"total": "0 15 30 38 53=s"},
		},
		"the survivor's marker precedes the last sample": {
			steady(0, 15, "total", "total") + "b38:total=s a30:total a45:total" + timePasses,
			map[string]string{"total": "0 15 30 45 58.5=s"},
		},
		"a restart without a gap": {
			"a0:rule=100 b0:rule=100 a60:rule=100 b60:rule=100 a120:rule=3 b120:rule=100 a180:rule=6 b180:rule=100",
			map[string]string{"rule": "0=100 60=100 120=100 180=100"},
		},
		"a restarted replica is ahead of one whose lag nothing has shown": {
			"a0:rule=100 b0:rule=100 b20:rule=100 b40:rule=100 a60:rule=3 a80:rule=6 b60:rule=100 a100:rule=9 b80:rule=100",
			map[string]string{"rule": "0=100 20=100 40=100 60=100 80=100"},
		},
		"a recorded value that falls on both": {
			"a0:rule=100 b0:rule=100 a60:rule=3 b60:rule=4 a120:rule=3",
			map[string]string{"rule": "0=100 60=3 120=3"},
		},
		"firing outranks pending": {
			"a0:pending=1 b0:firing=1 a30:pending=1 b30:firing=1 a60:pending=1 b60:firing=1",
			map[string]string{"pending": "0=1 30=s", "firing": "30=1 60=1"},
		},
		"two spellings of a bound": {
			steady(0, 30, histogram, "low3,inf") + steady(45, 60, "", "low3,inf"),
			map[string]string{"low": "0 15 30 38=s", "low3": "38 53 68", "inf": "0 15 30 38 53 68"},
		},
		"a series that only the standby sends": {
			steady(0, 135, histogram, "low,inf,sum"),
			map[string]string{"sum": "8 23 38 53 68 83 98 113 128 143"},
		},
		"a stuck queue at the start of a family": {
			"a0:low" + steady(0, 0, "", histogram) + steady(15, 45, "low", histogram) + "a0:inf a15:inf a30:inf a45:inf",
			map[string]string{"low": "0 8 23 38 53", "inf": "0 8 23 38 53"},
		},
		"each replica has a series of its own": {
			steady(0, 30, "low,inf", "low,mid"),
			map[string]string{"low": "0 15 30", "inf": "0 15 30"},
		},
		"a copy of the first scrape": {
			"a0:total b0.2:total b15.2:total b30.2:total b45.2:total",
			map[string]string{"total": "0 15.2 30.2 45.2"},
		},
		"the target fails while the elected replica restarts": {
			steady(0, 30, "up=1", "up=1") + "a45:up=1 b53:up=0 a80:up=1 b68:up=1 b83:up=1",
			map[string]string{"up": "0=1 15=1 30=1 45=1 53=0 68=1 80=1"},
		},
		"the target fails after the standby's copy of the last scrape": {
			"a0:up=1 b1:up=1 a15:up=1 b16:up=1 a30:up=1 b31:up=1 b46:up=0 b61:up=0 a75:up=1",
			map[string]string{"up": "0=1 15=1 30=1 46=0 75=1"},
		},
		"a standby that never reaches the target does not fill a short gap": {
			steady(0, 45, "up=1", "up=0") + "a75:up=1 b68:up=0 b83:up=0",
			map[string]string{"up": "0=1 15=1 30=1 45=1 75=1"},
		},
		"a lagging replica fills the gap of two that have restarted": {
			"a0:x b4:x c8:x a15:x b19:x a30:x c23:x a90:x b79:x c38:x c53:x c68:x c83:x",
			map[string]string{"x": "0 15 30 38 53 68 83"},
		},
		"the closer of two recorded values takes over": {
			"a0:rule=100 b0:rule=60 c0:rule=100 a15:rule=100 b15:rule=60 c15:rule=100 b30:rule=60 c30:rule=99 c45:rule=99 c60:rule=99",
			map[string]string{"rule": "0=100 15=100 30=99 45=99 60=99"},
		},
		"a lagging sum of counters fills a gap": {
			"a0:rule=100 b0:rule=100 a15:rule=110 a30:rule=120 b15:rule=110 a45:rule=130 a60:rule=140 b30:rule=120 b45:rule=130" +
				" a105:rule=170 b60:rule=140 b75:rule=150 b90:rule=160",
			map[string]string{"rule": "0=100 15=110 30=120 45=130 60=140 75=150 90=160"},
		},
		"the firing state overtakes the pending one on a standby": {
			"a0:pending=1 b0:pending=1 a15:pending=1 b15:pending=1 a30:pending=s b75:firing=1 a30:firing=1 a45:firing=1 a60:firing=1" +
				" b30:pending=1 b45:pending=1 b60:pending=1 b75:pending=s a75:firing=1",
			map[string]string{"pending": "0=1 15=1 30=s", "firing": "30=1 45=1 60=1 75=1"},
		},
		"a new name for every sample": {
			"a0:total b60:total c120:total d180:total e240:total f300:total g360:total h420:total i480:total j540:total" +
				" -600:x -700:x -1200:x -1300:x -1800:x",
			map[string]string{"total": "0 60 120 180 240 300 360 420 480 540"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			f, l := newDedupFSM(t, 0)
			require.Zero(t, play(t, f, l, c.script), "rejected samples")
			for series, want := range c.want {
				require.Equal(t, want, seen(t, f, series, 0), series)
			}
		})
	}
}

func TestQueriesSeeHeldSamples(t *testing.T) {
	f, l := newDedupFSM(t, 0)
	play(t, f, l, steady(0, 30, "low,inf", "low,inf")+"a45:low b53:low,inf")
	require.Equal(t, "0 15 30", seen(t, f, "low", 50), "the elected replica is not overdue yet")
	require.Equal(t, "0 15 30 38 53", seen(t, f, "low", 55))
	require.Equal(t, "0 15 30 38 53", seen(t, f, "inf", 55))
	require.Equal(t, "0 15 30", seen(t, f, "low", 0), "a query stores nothing")

	q, err := f.Querier(base, base+70_000)
	require.NoError(t, err)
	defer q.Close()
	play(t, f, l, "b68:low,inf")
	set := q.Select(t.Context(), true, &promstorage.SelectHints{Start: base + 35_000, End: base + 70_000}, everything)
	require.True(t, set.Next(), "a query that began before the takeover must see the samples that it stored")
	require.Equal(t, chunkenc.ValFloat, set.At().Iterator(nil).Next())
}

func TestQueriesSeeHeldScrapesWithEqualTimestamps(t *testing.T) {
	for name, want := range map[string]string{"total": "0 15 30 45", "x": "0 15 30 45", "rule": "0 15 30", "firing": "0 15 30"} {
		f, l := newDedupFSM(t, 0)
		play(t, f, l, strings.ReplaceAll("a0:? b0:? a15:? b15:? a30:? b30:? b45:?", "?", name))
		assert.Equal(t, want, seen(t, f, name, 55), "%s: only the results of rules wait for the elected replica", name)
	}
}

func TestQueriesSeeUpOfStandbyAtLongInterval(t *testing.T) {
	f, l := newDedupFSM(t, 0)
	play(t, f, l, "a0:up=1 b20:up=1 a240:up=1 b260:up=1 a480:up=1 b500:up=1 b740:up=0")
	require.Equal(t, "0=1 240=1 480=1", seen(t, f, "up", 770))
	require.Equal(t, "0=1 240=1 480=1 740=0", seen(t, f, "up", 790))
}

func TestQueriesSeeNoHeldSamplesOfRestartedReplica(t *testing.T) {
	f, l := newDedupFSM(t, 0)
	play(t, f, l, "a0:rule=100 b0:rule=100 a15:rule=100 b15:rule=100 b30:rule=3")
	require.Equal(t, "0=100 15=100", seen(t, f, "rule", 55), "both replicas may be lagging")
	require.Equal(t, "0=100 15=100 30=3", seen(t, f, "rule", 90))
}

func TestElectionAfterLevelChange(t *testing.T) {
	const both = "low,inf"
	for name, c := range map[string]struct{ before, after, want string }{
		"before a failover": {steady(0, 30, both, both), steady(45, 60, "", both), "0 15 30 38 53 68"},
		"during a failover": {steady(0, 30, both, both) + "b53:inf", "b53:low b68:low,inf", "0 15 30 38 53 68"},
		"during a scrape":   {steady(0, 15, both, both) + "a30:low", "a30:inf b38:low,inf a45:low,inf", "0 15 30 45"},
		"a lone sender":     {"a0:low a15:low", "a0:inf a15:inf", "0 15"},
		"the first scrape":  {"a0:low b8:low", "a0:inf b8:inf" + steady(15, 30, both, both), "0 15 30"},
	} {
		t.Run(name, func(t *testing.T) {
			f, l := newSingleNode(t)
			settings := entry.Settings{MinVersion: levelFamilies - 1, ReplicaLabels: "replica"}
			l.apply(t, entry.EncodeSettings(settings))
			play(t, f, l, c.before)
			settings.MinVersion = levelFamilies
			l.apply(t, entry.EncodeSettings(settings))
			require.Zero(t, play(t, f, l, c.after))
			require.Equal(t, c.want, seen(t, f, "low", 0))
			require.Equal(t, c.want, seen(t, f, "inf", 0))
			held := int64(0)
			for _, r := range f.Replicas() {
				held += r.Held
			}
			require.Equal(t, int64(2), held)
		})
	}
}

// A node that has restored a snapshot does not know which entry stored a held sample.
func TestLogReaderFindsHeldSamples(t *testing.T) {
	f, l := newDedupFSM(t, 0)
	play(t, f, l, steady(0, 15, "low,inf", "low,inf")+"a30:low")
	read := len(l.entries)
	play(t, f, l, "a30:inf a45:low a45:inf")
	r := newFSM(t, persist(t, f)).NewLogReader()
	got := map[uint64][]int64{}
	for i := read; i < len(l.entries); i++ {
		added, err := r.Read(uint64(i+1), l.entries[i])
		require.NoError(t, err)
		for _, x := range added.Floats {
			got[uint64(x.Ref)] = append(got[uint64(x.Ref)], (x.T-base)/1000)
		}
	}
	require.Equal(t, map[uint64][]int64{1: {30, 45}, 2: {15, 30, 45}}, got)
}

// TestElectionIsDeterministic applies disorderly logs, which no real sender would produce, to a
// state machine and to one that keeps being restored from its own snapshots.
func TestElectionIsDeterministic(t *testing.T) {
	for _, seed := range testseed.List(t, envInt("DEUCALION_RUNS", 3)) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		f, l := newSingleNode(t)
		g := newFSM(t, "")
		settings := entry.Settings{MinVersion: levelFamilies - 1, ReplicaLabels: "replica"}
		l.apply(t, entry.EncodeSettings(settings))
		now := base
		for step := range 3000 {
			now += rnd.Int64N(4000)
			switch k := rnd.IntN(1000); {
			case step == 200, step > 200 && k < 3:
				settings.MinVersion, settings.OutOfOrderWindow = entry.Level, time.Duration(rnd.IntN(2))*time.Hour
				l.apply(t, entry.EncodeSettings(settings))
			case k < 6:
				l.apply(t, entry.EncodeDelete(entry.Delete{Selectors: [][]*labels.Matcher{{everything}}, Mint: now - 20_000, Maxt: now}))
			case k < 9:
				l.apply(t, entry.EncodeForget(entry.Forget{Before: now - rnd.Int64N(60_000)}))
			case k < 10:
				now -= 600_000
				l.apply(t, entry.EncodeClockBack(now))
			case k < 13:
				now += rnd.Int64N(900_000)
			case k < 15:
				l.catchUp(g)
				require.NoError(t, g.Restore(persist(t, g)))
			default:
				commit(t, f, l, func(b *Batch) { drawReplicaSamples(rnd, b, now) })
			}
		}
		l.catchUp(g)
		require.Equal(t, digestOf(t, f), digestOf(t, g), "seed %d", seed)
		require.Equal(t, f.Replicas(), g.Replicas(), "seed %d", seed)

		// Nothing may remain once the series are gone.
		l.apply(t, entry.EncodeForget(entry.Forget{Before: now + 3600_000}))
		for i := range int64(5) {
			now += 1800_000
			commit(t, f, l, func(b *Batch) {
				b.Series(name("clock"))
				b.Add(storage.Sample{T: now + i, V: 1})
			})
			l.apply(t, entry.EncodeForget(entry.Forget{Before: now + 3600_000}))
		}
		require.Zero(t, f.replicated.table.Load().PairBytes(), "seed %d", seed)
		for _, r := range f.Replicas() {
			require.Zero(t, r.Held, "seed %d", seed)
		}
	}
}

func drawReplicaSamples(rnd *rand.Rand, b *Batch, now int64) {
	replica := string(rune('a' + rnd.IntN(2)))
	switch k := rnd.IntN(100); {
	case k < 1:
		replica = ""
	case k < 8:
		replica = string(rune('a' + rnd.IntN(12)))
	}
	b.SetReplica(replica)
	at := now/15_000*15_000 - 15_000*rnd.Int64N(2)*rnd.Int64N(2)*rnd.Int64N(12) + 7000*rnd.Int64N(2)
	for _, name := range entry.SortedKeys(scriptSeries) {
		x := storage.Sample{T: at, V: float64(rnd.IntN(4))}
		switch k := rnd.IntN(20); {
		case k < 10:
			continue
		case k == 10:
			x.V = math.Float64frombits(value.StaleNaN)
		case k == 11:
			x.H = &histogram.Histogram{Count: uint64(x.V), ZeroCount: uint64(x.V)}
		case k == 12:
			x.ST = base
		}
		b.Series(scriptSeries[name])
		b.Add(x)
	}
}

// A slow scrape reads its value later than its timestamp says, so a standby's earlier sample can be
// higher than the first stored one.
func TestFillingAGapDoesNotResetANativeHistogram(t *testing.T) {
	for name, c := range map[string]struct {
		level  uint32
		count  uint64
		hint   histogram.CounterResetHint
		stored bool
	}{
		"lower":                    {entry.Level, 990, histogram.UnknownCounterReset, true},
		"higher":                   {entry.Level, 1010, histogram.UnknownCounterReset, false},
		"higher gauge":             {entry.Level, 1010, histogram.GaugeType, true},
		"higher at an older level": {levelStrictElections - 1, 1010, histogram.UnknownCounterReset, true},
	} {
		t.Run(name, func(t *testing.T) {
			f, l := newSingleNode(t)
			l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: c.level, OutOfOrderWindow: time.Hour, ReplicaLabels: "replica"}))
			send := func(replica string, second int64, count uint64) {
				commit(t, f, l, func(b *Batch) {
					b.SetReplica(replica)
					b.Series(scriptSeries["x"])
					b.Add(storage.Sample{T: base + second*1000, H: &histogram.Histogram{CounterResetHint: c.hint, Count: count, ZeroCount: count}})
				})
			}
			for i := range uint64(3) {
				send("a", 30+15*int64(i), 1000+100*i)
			}
			send("b", 20, c.count)
			_, found, err := f.replicated.store.Lookup(nil, scriptSeries["x"], base+20_000)
			require.NoError(t, err)
			require.Equal(t, c.stored, found)
		})
	}
}

// Nodes that support only levelFamilies apply the same log, so it must keep its meaning.
func TestStrictElectionsNeedTheirLevel(t *testing.T) {
	for name, c := range map[string]struct{ script, series, below, strict string }{
		"a restarted replica is ahead": {
			"a0:rule=100 b0:rule=100 b20:rule=100 b40:rule=100 a60:rule=3 a80:rule=6 b60:rule=100",
			"rule", "0=100 20=100 40=100 60=3 80=6", "0=100 20=100 40=100 60=100",
		},
		"a crash loses the end of the pending state": {
			"a0:pending=1 b0:pending=1 a60:pending=1 b60:pending=1 a120:firing=1 b120:pending=1 a180:pending=1 b180:pending=s b180:firing=1",
			"pending", "0=1 60=1", "0=1 60=1 120=s",
		},
		"a replica with an empty disk delivers its backlog first": {
			"b0:rule=100 a0:rule=100 b15:rule=100 b30:rule=100 a30:rule=3 a45:rule=6 a60:rule=9 a75:rule=12 a90:rule=15 a105:rule=18" +
				" b45:rule=100 b60:rule=100 b75:rule=100 b90:rule=100 b105:rule=100 a120:rule=21 b120:rule=100 a135:rule=24 b135:rule=100",
			"rule", "0=100 15=100 30=100 45=6 60=9 75=12 90=15 105=18 120=21 135=24",
			"0=100 15=100 30=100 45=6 60=9 75=12 90=15 105=18 120=100 135=100",
		},
		"a dip outlasts 8 scrapes while the standby lags": {
			"a0:rule=100 b0:rule=100 a2:rule=100 b2:rule=100 a4:rule=100 a6:rule=100 a8:rule=100 a10:rule=100 a12:rule=100 b4:rule=100" +
				" a14:rule=3 a16:rule=100 a18:rule=100 a20:rule=100 a22:rule=100 b6:rule=100 a24:rule=100 a26:rule=100 a28:rule=100 a30:rule=100" +
				" b8:rule=100 b10:rule=100 b12:rule=100 b14:rule=100 b16:rule=100",
			"rule", "0=100 2=100 4=100 6=100 8=100 10=100 12=100 14=3 16=100 18=100 20=100 22=100 24=100 26=100 28=100 30=100",
			"0=100 2=100 4=100 6=100 8=100 10=100 12=100 14=100 16=100 18=100 20=100 22=100 24=100 26=100 28=100 30=100",
		},
		"a counter is lower than the start of a long gap": {
			"a0:total=100 a15:total=110 a30:total=150 a120:total=200 b65:total=140 b80:total=160",
			"total", "0=100 15=110 30=150 65=140 80=160 120=200", "0=100 15=110 30=150 80=160 120=200",
		},
		"a sender that once had a partner changes its name": {
			"a0:x b8:x a15:x a30:x a45:x a60:x c75:x=50 c90:x=49 c105:x=48 c120:x=47 c135:x=46",
			"x", "0 15 30 45 60 90=49 105=48 120=47 135=46", "0 15 30 45 60 75=50 90=49 105=48 120=47 135=46",
		},
		"a copy arrives before the interval is known": {
			"b20:low,inf a10:low b30:low,inf a10:inf", "inf", "10 20 30", "20 30",
		},
		"the elected replica lags by more than 8 scrapes": {
			"a0:x b0:x=0 a1:x b1:x=0 b2:x=0 b3:x=0 b4:x=0 b5:x=0 b6:x=0 a2:x b7:x=0 b8:x=0 b9:x=0 b10:x=0 b11:x=0 a3:x",
			"x", "0 1 2 3=0 4=0 5=0 6=0 7=0 8=0 9=0 10=0 11=0", "0 1 2 3",
		},
	} {
		t.Run(name, func(t *testing.T) {
			for level, want := range map[uint32]string{levelStrictElections - 1: c.below, levelStrictElections: c.strict} {
				f, l := newSingleNode(t)
				l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: level, OutOfOrderWindow: time.Hour, ReplicaLabels: "replica"}))
				restored := newFSM(t, "")
				for word := range strings.FieldsSeq(c.script) {
					play(t, f, l, word)
					l.catchUp(restored)
					require.NoError(t, restored.Restore(persist(t, restored)))
				}
				assert.Equal(t, want, seen(t, f, c.series, 0), "level %d", level)
				assert.Equal(t, want, seen(t, restored, c.series, 0), "level %d, from snapshots", level)
			}
		})
	}
}
