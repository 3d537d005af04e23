// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querystats

import (
	"crypto/sha256"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/cpu"
)

type fakeRead struct {
	waiting bool
	cancels int
}

func (r *fakeRead) Memory() (reserved, peak int64, waiting bool) { return 1, 2, r.waiting }
func (r *fakeRead) Cancel()                                      { r.cancels++ }

func request(text string) *Request { return &Request{Subject: Subject{Query: text}} }

func rank(r *Recorder, period time.Duration) Rankings {
	return Rank([]Totals{r.Totals(period)}, period, MaxTopN)
}

func TestCPUTimeIncludesWorkersButNotWaiting(t *testing.T) {
	const work = 50 * time.Millisecond
	compute := func() {
		data := make([]byte, 1<<16)
		for used := time.Duration(0); used < work; {
			watch := cpu.StartStopwatch()
			for began := time.Now(); time.Since(began) < 2*time.Millisecond; { // Shorter times are not exact.
				sha256.Sum256(data)
			}
			used += watch.Stop()
		}
	}
	r := New("n1")
	_, idle := r.Begin(t.Context(), *request("idle"), &fakeRead{})
	var other sync.WaitGroup
	other.Go(func() {
		ctx, busy := r.Begin(t.Context(), *request("busy"), &fakeRead{})
		defer busy.End()
		busy.SetQueued(true)
		busy.SetQueued(false)
		var workers sync.WaitGroup
		workers.Go(Worker(ctx, compute))
		workers.Go(Worker(ctx, compute))
		compute()
		workers.Wait()
	})
	other.Wait()
	idle.End()
	top := rank(r, time.Hour).ByCPU
	require.Equal(t, "busy", top[0].Query)
	require.GreaterOrEqual(t, top[0].CPUSeconds, (3 * work).Seconds())
	require.Less(t, top[1].CPUSeconds, work.Seconds())
	require.Zero(t, r.threads.Load())
}

func TestFloodKeepsExpensiveQueries(t *testing.T) {
	r, now := New("n1"), time.Now()
	h, earlier := &r.history, now.Add(-30*time.Minute)
	h.epoch = now.Add(-time.Hour)
	h.add(request("cpu"), earlier, Cost{Count: 1, CPUSeconds: 9})
	h.add(request("memory"), earlier, Cost{Count: 1, PeakMemoryBytes: 1 << 30})
	for i := range 2 * MaxTopN {
		h.add(request(fmt.Sprint("established", i)), earlier, Cost{Count: 50})
	}
	for i := range 5 * maxEntries {
		h.add(request(fmt.Sprint(i)), now, Cost{Count: 1, CPUSeconds: 0.001, PeakMemoryBytes: 1})
		if i%100 == 0 {
			h.add(request("frequent"), now, Cost{Count: 1})
		}
	}
	require.LessOrEqual(t, len(h.entries), maxEntries)
	top := rank(r, time.Hour)
	require.Equal(t, []string{"cpu", "memory", "frequent"}, []string{top.ByCPU[0].Query, top.ByMemory[0].Query, top.ByCount[0].Query})
	require.EqualValues(t, 100, top.ByCount[0].Count)
	require.Len(t, top.ByCount, MaxTopN)
}

func TestOldExecutionsExpire(t *testing.T) {
	r, now := New("n1"), time.Now()
	h, q := &r.history, request("up")
	h.epoch = now.Add(-3 * time.Hour)
	h.add(request("gone"), h.epoch, Cost{Count: 1})
	for age := int64(180); age >= 0; age-- {
		h.add(q, now.Add(-time.Duration(age)*time.Minute), Cost{Count: 1, PeakMemoryBytes: age})
	}
	require.Len(t, h.entries[q.key()].minutes, 61)
	require.Equal(t, map[uint64]Cost{q.key(): {Count: 11, PeakMemoryBytes: 10}}, h.leaders(now.Add(-10*time.Minute), 5))
}

func TestLongTextsAreClippedButStayDistinct(t *testing.T) {
	r, long := New("n1"), strings.Repeat("€", 1e4)
	ctx := t.Context()
	sent := httptest.NewRequestWithContext(ctx, "GET", "/", nil)
	sent.Header.Set("User-Agent", long)
	for _, suffix := range []string{"a", "b"} {
		_, q := r.Begin(ctx, Request{Subject: Subject{Query: long + suffix}, Caller: NewCaller(sent, "ana")}, &fakeRead{})
		shown := r.Active().Queries[0].Query
		require.Regexp(t, "^"+long[:4095]+`…\[[0-9a-f]{16}\]$`, shown)
		require.Equal(t, long+suffix, r.LongQueries()[shown])
		q.End()
	}
	top := rank(r, time.Hour).ByCount
	require.Len(t, top, 2)
	require.ElementsMatch(t, []string{Shorten(long + "a"), Shorten(long + "b")}, []string{top[0].Query, top[1].Query})
	require.NotEqual(t, top[0].Query, top[1].Query)
	require.Equal(t, Caller{User: "ana", RemoteAddr: sent.RemoteAddr, UserAgent: long[:126] + "…"}, top[0].Caller)
}

func TestWholeTextsAreBounded(t *testing.T) {
	r := New("n1")
	var latest string
	for n := range 100 {
		latest = strings.Repeat("x", MaxWholeBytes-n)
		r.long.add(latest)
	}
	whole := r.LongQueries()
	require.LessOrEqual(t, len(whole), 2*generationBytes/MaxWholeBytes)
	require.Equal(t, latest, whole[Shorten(latest)])
}

func TestCancelMatchingSeesTheWholeText(t *testing.T) {
	r, long := New("n1"), strings.Repeat("x", 2*maxQueryBytes)
	_, matching := r.Begin(t.Context(), *request(long + "a"), &fakeRead{})
	defer matching.End()
	_, other := r.Begin(t.Context(), *request(long + "b"), &fakeRead{})
	defer other.End()
	r.CancelMatching(func(q Request) bool { return q.Query == long+"a" })
	require.True(t, matching.Canceled())
	require.False(t, other.Canceled())
}

func TestIDIsValidForOneProcess(t *testing.T) {
	first, restarted, read := New("pod-0"), New("pod-0"), &fakeRead{waiting: true}
	for _, r := range []*Recorder{first, restarted} {
		_, q := r.Begin(t.Context(), Request{}, read)
		defer q.End()
	}
	listed := first.Active().Queries[0]
	require.Equal(t, "memory", listed.WaitingFor)
	_, found := restarted.Cancel(listed.ID)
	require.False(t, found)
	for range 2 {
		canceled, _ := first.Cancel(listed.ID)
		require.Equal(t, "canceling", canceled.State)
	}
	require.Equal(t, 1, read.cancels)
}

func TestThreadsAndListAreBounded(t *testing.T) {
	r := New("n1")
	for range maxListed {
		_, q := r.Begin(t.Context(), Request{}, &fakeRead{})
		defer q.End()
		q.SetQueued(true)
	}
	require.Zero(t, r.threads.Load())
	for range maxThreads + 1 {
		_, q := r.Begin(t.Context(), Request{}, &fakeRead{})
		defer q.End()
	}
	require.EqualValues(t, maxThreads, r.threads.Load())
	list := r.Active()
	require.Equal(t, maxThreads+1, list.Omitted)
	require.Equal(t, "running", list.Queries[maxThreads].State)
}
