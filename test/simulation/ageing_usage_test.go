// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"strings"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/history/bucket"
)

// envProfiles names a directory that gets a heap profile of each measured month.
const envProfiles = "DEUCALION_AGEING_PROFILES"

// usage holds measurements of all three nodes together. The nodes' counters are under their metric
// names, and also under name/value for each label value.
type usage map[string]float64

// ageingLimits lists by how many percent each cost may grow from the second month to the last.
var ageingLimits = []struct {
	name    string
	percent float64
}{
	{"heap bytes", 10},
	{"goroutines", 5},
	{"file descriptors", 10},
	{"mapped files", 10},
	{"series in /metrics", 5},
	{"replicated state bytes", 10},
	{"replicated value bytes", 10},
	{"disk bytes", 10},
	{"files", 10},
	{"bucket bytes", 10},
	{"bucket objects", 10},

	// Work per day.
	{"allocations", 10},
	{"bytes written", 10},
	{"bucket requests", 10},
	{"bytes uploaded", 10},
	{"bytes downloaded", 10},
	{"deucalion_fsm_entries_applied_total", 10},
	{"deucalion_raft_log_written_bytes_total", 10},
	{"deucalion_fsm_digest_samples_total", 10},
}

// ageingActivities must be positive in both months, because a cluster that has stopped its
// maintenance would be cheap too.
var ageingActivities = []string{
	"compacted blocks in the bucket",
	"objects deleted",
	"deucalion_cluster_digests_total/equal",
	"deucalion_fsm_samples_imported_total",
	"deucalion_fsm_series_dropped_total",
	"deucalion_history_fetched_bytes_total",
	"deucalion_raft_snapshots_total/ok",
	"deucalion_storage_cleaned_blocks_total",
	"deucalion_storage_deletes_total",
	"deucalion_storage_flushes_total",
	"deucalion_storage_merges_total",
	"deucalion_storage_scrubs_total",
}

// measureMonth runs a month, and returns its mean use of resources and its work per day.
func (a *ageing) measureMonth(month string) usage {
	mean, before := usage{}, a.work()
	a.runMonth(everyDay, func(day int) {
		const every = 3 // Measuring takes as long as a day.
		if day%every != 0 {
			return
		}
		for name, value := range a.resources() {
			mean[name] += value * every / daysPerMonth
		}
	})
	for name, value := range a.work() {
		mean[name] = (value - before[name]) / daysPerMonth
	}
	mean["bytes written"] -= mean["request history bytes"] * mean["deucalion_raft_snapshots_total/ok"]
	if dir := os.Getenv(envProfiles); dir != "" {
		f, err := os.Create(filepath.Join(dir, month+".pprof"))
		require.NoError(a, err)
		require.NoError(a, pprof.WriteHeapProfile(f))
		require.NoError(a, f.Close())
	}
	return mean
}

// resources returns the resources that are in use now.
func (a *ageing) resources() usage {
	synctest.Wait()
	descriptors, err := os.ReadDir("/proc/self/fd")
	require.NoError(a, err)
	runtime.GC()
	runtime.GC() // The second collection empties each sync.Pool.
	var mem runtime.MemStats
	runtime.ReadMemStats(&mem)
	u := usage{
		"heap bytes":       float64(mem.HeapAlloc),
		"goroutines":       float64(runtime.NumGoroutine()),
		"file descriptors": float64(len(descriptors)),
		"mapped files":     float64(strings.Count(a.readFile("/proc/self/maps"), a.dir)),
	}
	// The bucket and the model are on the heap too, and would make a leak look smaller.
	for _, object := range a.bucket.Objects() {
		u["bucket objects"]++
		u["bucket bytes"] += float64(len(object))
		u["heap bytes"] -= float64(cap(object))
	}
	for _, s := range a.load.model {
		const sampleBytes = 16
		u["heap bytes"] -= float64(sampleBytes * len(s.samples))
	}
	u["heap bytes"] -= float64(raftBufferBytes())
	for _, m := range a.machines {
		a.addNodeResources(u, m.running.Load())
	}
	return u
}

// raftBufferBytes returns the size of the buffers of Raft's connections. They are a third of the
// heap, and scheduling decides how full the pools are. A leaked connection still counts as a goroutine.
func raftBufferBytes() int {
	const bytesPerConnection = 2 * 256 << 10
	stacks := make([]byte, 4<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	return bytesPerConnection * bytes.Count(stacks, []byte("raft.(*NetworkTransport).handleConn("))
}

func (a *ageing) addNodeResources(u usage, p *process) {
	disk, _ := a.disks[p.m].usage()
	u["disk bytes"] += float64(disk.bytes)
	u["files"] += float64(disk.files)

	families, err := p.registry.Gather()
	require.NoError(a, err)
	for _, f := range families {
		u["series in /metrics"] += float64(len(f.GetMetric()))
	}

	states, err := filepath.Glob(filepath.Join(p.dir, "snapshots-raft", "*", "*", snapshot.StateName))
	require.NoError(a, err)
	for _, path := range states {
		requests := a.requestHistoryBytes(path)
		u["replicated state bytes"] += float64((len(a.readFile(path)) - requests) / len(states))
		u["request history bytes"] += float64(requests / len(states) / len(a.machines))
	}
	for key, value := range p.fsm.Values("") {
		u["replicated value bytes"] += float64(len(key) + len(value))
	}

	c, err := bucket.CatalogOf(p.fsm)
	require.NoError(a, err)
	for _, b := range c.Blocks {
		if b.Inputs > 1 {
			u["compacted blocks in the bucket"]++
		}
	}
}

// requestHistoryBytes returns the size of the latest request IDs and deletes in a snapshot's state
// file. They do not count as growth, because each list is limited to 1,024 entries. This load would
// take over ten years to get there.
func (a *ageing) requestHistoryBytes(path string) int {
	state, err := snapshot.ReadState(filepath.Dir(path), func(snapshot.Series) {})
	require.NoError(a, err)
	bounded, err := json.Marshal([]any{state.Header.Requests, state.Header.Deletes})
	require.NoError(a, err)
	return len(bounded)
}

// work returns the counters of the work that was done so far. Allocations stand in for CPU time,
// which depends on the machine.
func (a *ageing) work() usage {
	var mem runtime.MemStats
	runtime.ReadMemStats(&mem)
	var read, written float64 // The network and the bucket make no system calls, so these are files.
	_, err := fmt.Sscanf(a.readFile("/proc/self/io"), "rchar: %f\nwchar: %f", &read, &written)
	require.NoError(a, err)
	u := usage{
		"allocations":      float64(mem.Mallocs),
		"bytes written":    written,
		"bucket requests":  float64(a.objects.requests.Load()),
		"objects deleted":  float64(a.objects.deletes.Load()),
		"bytes uploaded":   float64(a.objects.uploaded.Load()),
		"bytes downloaded": float64(a.objects.downloaded.Load()),
	}
	for _, m := range a.machines {
		families, err := m.running.Load().registry.Gather()
		require.NoError(a, err)
		for _, f := range families {
			for _, series := range f.GetMetric() {
				value := series.GetCounter().GetValue()
				if value == 0 {
					continue
				}
				u[f.GetName()] += value
				for _, label := range series.GetLabel() {
					u[f.GetName()+"/"+label.GetValue()] += value
				}
			}
		}
	}
	return u
}

func (a *ageing) readFile(path string) string {
	text, err := os.ReadFile(path)
	require.NoError(a, err)
	return string(text)
}

// compare checks the last month against the second.
func (a *ageing) compare(second, last usage) {
	a.Logf("%-42s %12s %12s", "", "second month", "last month")
	for _, limit := range ageingLimits {
		was, is := second[limit.name], last[limit.name]
		growth := 100 * (is/was - 1)
		a.Logf("%-42s %12.0f %12.0f %+6.1f%%", limit.name, was, is, growth)
		switch {
		case was <= 0 || is <= 0:
			a.Errorf("%s: nothing was measured", limit.name)
		case growth > limit.percent:
			a.Errorf("%s: grew by %.1f%%, but the limit is %.0f%%", limit.name, growth, limit.percent)
		}
	}
	for _, name := range ageingActivities {
		a.Logf("%-42s %12.1f %12.1f", name, second[name], last[name])
		if second[name] <= 0 || last[name] < second[name]/2 {
			a.Errorf("%s: the activity is missing or has slowed down", name)
		}
	}
	for _, m := range a.machines {
		_, peak := a.disks[m].usage()
		a.Logf("%s used up to %d of %d bytes of its disk: %v", m.id, peak.bytes, ageingDiskBytes, peak.byFolder)
	}
}
