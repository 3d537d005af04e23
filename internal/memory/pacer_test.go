// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPaceFollowsAllocations(t *testing.T) {
	now, allocated := time.Unix(0, 0), uint64(0)
	p := pace{percent: 75, maxPercent: 75, neededAt: now}
	run := func(seconds int, liveMiB, mibPerSecond uint64) int {
		for range seconds {
			now, allocated = now.Add(time.Second), allocated+mibPerSecond<<20
			p.observe(now, liveMiB<<20, allocated)
		}
		return p.percent
	}
	require.Equal(t, 75, run(120, 0, 0), "before the first collection")
	require.Equal(t, 75, run(120, 20, 0), "a small heap has nothing to save")
	require.Equal(t, 20, run(120, 300, 1), "a quiet node")
	require.Equal(t, 50, run(120, 300, 10), "a steady load")
	require.Equal(t, 75, run(1, 300, 1000), "a burst")
	require.Equal(t, 75, run(60, 300, 1), "the burst may repeat")
	require.Equal(t, 20, run(30, 300, 1), "the burst is over")
	p.background = true
	require.Equal(t, 20, run(60, 300, 100), "a compaction")
	p.background = false
	require.Equal(t, 20, run(1, 300, 1), "right after the compaction")
	require.Equal(t, 50, run(120, 300, 10))
	p.background = true
	require.Equal(t, 50, run(600, 300, 110), "a steady load keeps its headroom during a compaction")
	p.observeCollections(2, 20)
	require.Equal(t, 25, run(120, 4000, 10), "collections that take 10 s are 100 s apart, even during a snapshot")
	require.Equal(t, 30, run(120, 1000, 20), "a failover must not nearly double a large heap")
	require.Equal(t, 75, run(120, 1000, 200), "a busy node with a large heap")
}

// The live heap is unknown until the first collection after the snapshot has been loaded.
func TestPaceAfterLoadingALargeSnapshot(t *testing.T) {
	const loaded = 900 << 20
	end := BeginLoad()
	p := Pacer{pace: pace{maxPercent: 75}}
	p.updatePause(0, 0)
	end()
	p.updatePause(loaded, loaded)
	p.updatePause(loaded*4/3, loaded*4/3)
	require.False(t, p.paused)

	now := time.Unix(0, 0)
	p.pace.observe(now, 10<<20, 0)
	p.pace.observe(now.Add(10*time.Second), 10<<20, loaded)
	require.Equal(t, 75, p.pace.percent)
	burstEnded := p.pace.observe(now.Add(11*time.Second), loaded, loaded)
	require.Equal(t, 30, p.pace.percent)
	require.False(t, burstEnded, "a collection has only just run")
}

func TestPacerKeepsFixedPercent(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	defer runtime.KeepAlive(make([]byte, 100<<20))
	runtime.GC()
	var p Pacer
	settle := func(percent int, adaptive bool) int {
		p.Set(percent, adaptive)
		p.adapt(time.Now().Add(time.Hour))
		s := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		metrics.Read(s)
		return int(s[0].Value.Uint64())
	}
	require.Equal(t, 20, settle(75, true))
	require.Equal(t, 75, settle(75, false))
	require.Equal(t, -1, settle(-1, false))
	require.Equal(t, 20, settle(75, true))
}

func TestPacerPausesDuringLoad(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	var p Pacer
	percent := func() int {
		p.adapt(time.Now())
		s := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		metrics.Read(s)
		return int(s[0].Value.Uint64())
	}
	end := BeginLoad()
	p.Set(75, false)
	require.Equal(t, 75, percent(), "the user's choice")
	p.Set(75, true)
	require.Equal(t, -1, percent())
	end()
	require.Equal(t, -1, percent(), "a collection would free nothing yet")
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	runtime.KeepAlive(make([]byte, m.HeapAlloc))
	require.Equal(t, 75, percent())
}
