// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"math"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// healthyDay returns the record of a run whose gauges follow a steep sawtooth. Its period and its
// phase are in steps.
func healthyDay(hours, period, phase int) *dayRecord {
	r := &dayRecord{targets: 30, rules: 13, queries: 1000}
	for step := 0; step <= hours*stepsPerHour; step++ {
		hour, tooth := float64(step)/float64(stepsPerHour), float64((step+phase)%period)/float64(period)
		node := reading{
			cpuSeconds: 10 * hour, memoryMiB: 150, diskMiB: 100, oldestBlockHour: max(0, hour-14),
			ownMemoryMiB: 100 + 100*tooth, goroutines: 200 + 10*tooth, openFiles: 40 + 10*tooth,
			flushes: 2 * hour, compactions: hour / 2, equalChecks: hour / 3,
		}
		stock := reading{cpuSeconds: 20 * hour, flushes: hour/2 - 1, oldestBlockHour: max(0, hour-11)}
		r.steps = append(r.steps, readings{stock, node, node, node})
	}
	for hour := range hours {
		all := stored{scrapes: 30 * 120, results: 13 * 120}
		r.hours = append(r.hours, []stored{all, all, all, all})
		r.censuses = append(r.censuses, census{"steady": 600, "passing": hour % 2})
		if hour >= 6 {
			r.recounts = append(r.recounts, []stored{all, all, all, all})
		}
	}
	return r
}

// add raises a gauge of n2 by a function of the hour.
func (r *dayRecord) add(g gauge, by func(hour float64) float64) {
	for step, all := range r.steps {
		all[2][g] += by(float64(step) / float64(stepsPerHour))
	}
}

func TestDayVerdictSeesThroughSawtooth(t *testing.T) {
	for period := 2; period <= 6*stepsPerHour; period++ {
		for phase := range period {
			r := healthyDay(24, period, phase)
			require.NoError(t, r.verdict(), "period %d, phase %d", period, phase)
			r.add(ownMemoryMiB, func(hour float64) float64 { return 20 * hour })
			require.ErrorContains(t, r.verdict(), "growing in anonymous memory", "period %d, phase %d", period, phase)
		}
	}
}

func TestDayVerdict(t *testing.T) {
	onePerHour := func(hour float64) float64 { return hour }
	for name, c := range map[string]struct {
		change func(*dayRecord)
		want   string
	}{
		"two skipped rounds": {func(r *dayRecord) { r.hours[20][1] = stored{30 * 118, 13 * 118} }, ""},
		"missing scrapes":    {func(r *dayRecord) { r.hours[20][3].scrapes -= 120 }, "n3 has 86280 of 86400 scrapes"},
		"missing results":    {func(r *dayRecord) { r.hours[20][1].results -= 40 }, "n1 has 37400 of 37440 rule results"},
		"idle Prometheus":    {func(r *dayRecord) { r.hours[20][0].scrapes = 0 }, "Prometheus has 82800 of 86400 scrapes"},
		"one sample lost":    {func(r *dayRecord) { r.recounts[4][2].scrapes -= 0.05 }, "n2 has lost data of hour 5"},
		"one result lost":    {func(r *dayRecord) { r.recounts[0][1].results-- }, "n1 has lost data of hour 1"},
		"failed queries":     {func(r *dayRecord) { r.failedQueries = 11 }, "11 of 1000 dashboard queries failed"},
		"mismatch":           {func(r *dayRecord) { r.last()[3][failedChecks] = 1 }, "found a mismatch"},
		"no flushes":         {func(r *dayRecord) { r.last()[0][flushes] = 0 }, "Prometheus had 0 flushes"},
		"no compactions":     {func(r *dayRecord) { r.last()[1][compactions] = 0 }, "n1 had 0 compactions"},
		"too few checks":     {func(r *dayRecord) { r.last()[1][equalChecks] = 0 }, "had 16 consistency checks"},
		"nothing deleted":    {func(r *dayRecord) { r.last()[2][oldestBlockHour] = -0.2 }, "from the disk of n2"},
		"no blocks":          {func(r *dayRecord) { r.last()[0][oldestBlockHour] = math.NaN() }, "from the disk of Prometheus"},
		"goroutine leak":     {func(r *dayRecord) { r.add(goroutines, onePerHour) }, "growing in goroutines"},
		"file leak":          {func(r *dayRecord) { r.add(openFiles, onePerHour) }, "growing in open files"},
		"blocks accumulate":  {func(r *dayRecord) { r.add(openFiles, func(hour float64) float64 { return 4 * min(hour, 14) }) }, ""},
		"one late step": {func(r *dayRecord) {
			r.add(ownMemoryMiB, func(hour float64) float64 { return 200 * math.Floor(hour/18) })
		}, ""},
		"spikes": {func(r *dayRecord) { r.steps[100][1][goroutines], r.last()[1][goroutines] = 1000, 2000 }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := healthyDay(24, 12, 0)
			c.change(r)
			if c.want == "" {
				require.NoError(t, r.verdict())
			} else {
				require.ErrorContains(t, r.verdict(), c.want)
			}
		})
	}
}

func TestFailedDayNamesTheGrownGoroutines(t *testing.T) {
	r := healthyDay(24, 12, 0)
	r.add(goroutines, func(hour float64) float64 { return hour })
	var leaked sync.WaitGroup
	for _, c := range r.censuses {
		started := make(chan struct{})
		leaked.Go(func() { close(started); <-t.Context().Done() })
		<-started
		var profile strings.Builder
		require.NoError(t, pprof.Lookup("goroutine").WriteTo(&profile, 1))
		c.add(profile.String())
	}
	t.Cleanup(leaked.Wait)
	require.Regexp(t, t.Name()+`\.func\d from 7 to 19`, r.verdict().Error())
	require.NotRegexp(t, "steady|passing", r.verdict().Error())
}

func TestInterruptedDayHasTableOfItsCompleteHours(t *testing.T) {
	r := healthyDay(2, 12, 0)
	r.hours = r.hours[:1]
	var out strings.Builder
	r.printTable(&out)
	require.Contains(t, out.String(), "| CPU seconds | 20.0 | 10.0 | 10.0 | 10.0 | 1.50 |")
	require.NoError(t, r.verdict(), "an hour needs no upkeep")

	r.hours = nil
	r.printTable(&out)
	require.Error(t, r.verdict())
}

func TestOldestBlockIncludesSnapshots(t *testing.T) {
	dir := t.TempDir()
	oldest, err := oldestBlock(dir)
	require.NoError(t, err)
	require.True(t, math.IsNaN(oldest))
	for folder, meta := range map[string]string{
		"live/b":        `{"minTime": 2000, "stats": {"numSamples": 1}}`,
		"snapshots/1/a": `{"minTime": 1000, "stats": {"numSamples": 1}}`,
		"snapshots/1":   `{"Index": 7}`,
	} {
		require.NoError(t, os.MkdirAll(filepath.Join(dir, folder), 0o755))
		require.NoError(t, os.WriteFile(filepath.Join(dir, folder, "meta.json"), []byte(meta), 0o644))
	}
	oldest, err = oldestBlock(dir)
	require.NoError(t, err)
	require.Equal(t, 1000.0, oldest)
}
