// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"log/slog"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// slowReaders opens queriers whose clients never finish.
type slowReaders struct {
	x       *tester
	budget  *readbudget.Budget
	running sync.WaitGroup
	ctx     context.Context
	cancel  context.CancelFunc
}

func newSlowReaders(x *tester) *slowReaders {
	s := &slowReaders{x: x, budget: readbudget.New(readbudget.Options{Logger: slog.New(slog.DiscardHandler)})}
	s.ctx, s.cancel = context.WithCancel(x.t.Context())
	return s
}

// begin starts a read, which closes its querier only when it is aborted.
func (s *slowReaders) begin(mint, maxt int64) *readbudget.Read {
	ctx, read := s.budget.Begin(s.ctx, "read", "")
	q, err := s.x.ChunkQuerier(mint, maxt)
	require.NoError(s.x.t, err)
	q.Select(ctx, true, nil, named("m1")...)
	read.BeginWrite()
	s.running.Go(func() {
		defer read.End()
		<-ctx.Done()
		assert.NoError(s.x.t, q.Close())
	})
	return read
}

func (s *slowReaders) close() {
	s.cancel()
	s.running.Wait()
	assert.NoError(s.x.t, s.budget.Close())
}

func TestSlowReadsDoNotStopWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := smallPolicy()
		x := openStore(t, Options{Memory: p})
		defer x.Close()
		readers := newSlowReaders(x)
		defer readers.close()
		x.add("m1", base-partition, 1)
		x.Freeze()
		synctest.Wait()
		ofBlock := readers.begin(math.MinInt64, base-1)
		var reads []*readbudget.Read
		for round := int64(0); len(reads) < 10; round++ {
			x.addMany(0, 100, func() Sample { return bulkySample(base + round*1000) })
			time.Sleep(time.Second)
			synctest.Wait()
			require.False(t, x.FlushBehind())
			require.Less(t, usedForSamples(p), 5*p.Allowance(memory.Samples)/2)
			if x.isHalfFull() && len(reads) < int(testutil.ToFloat64(x.metrics.freezes)) {
				reads = append(reads, readers.begin(base, math.MaxInt64))
			}
		}
		require.Zero(t, testutil.ToFloat64(x.metrics.stallSeconds))
		require.ErrorContains(t, reads[0].Err(), "writes need the memory")
		require.NoError(t, reads[len(reads)-2].Err(), "one flushed memtable fits")
		require.NoError(t, ofBlock.Err())
	})
}

// Near the series limit, each flush leaves the running queries with more than the allowance.
func TestReadKeepsALargeMemtableUntilWritesNeedTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := openStore(t, Options{Memory: smallPolicy()})
		defer x.Close()
		readers := newSlowReaders(x)
		defer readers.close()
		x.addMany(0, 30_000, func() Sample { return Sample{T: base, V: 1} })
		read := readers.begin(math.MinInt64, math.MaxInt64)
		x.Freeze()
		time.Sleep(time.Hour)
		require.NoError(t, read.Err())

		start := time.Now()
		x.addMany(0, 2000, func() Sample { return bulkySample(base + 1000) })
		require.Error(t, read.Err())
		require.Less(t, time.Since(start), maxPinnedStall/2)
	})
}

func TestSlowReadYieldsToALargeRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := openStore(t, Options{Memory: smallPolicy()})
		defer x.Close()
		readers := newSlowReaders(x)
		defer readers.close()
		x.addMany(0, 100, func() Sample { return bulkySample(base) })
		read := readers.begin(math.MinInt64, math.MaxInt64)
		require.True(t, x.RequestFreeze())
		require.NoError(t, x.MaybeFreeze())
		time.Sleep(time.Minute)
		require.NoError(t, read.Err())

		require.False(t, x.RequestFreeze(), "the retry of the request")
		time.Sleep(time.Second)
		require.Error(t, read.Err())
	})
}

func TestSlowReadGivesUpReplacedBlocks(t *testing.T) {
	for name, need := range map[string]func(x *tester){
		"erasure":   func(x *tester) { require.NoError(x.t, x.Erase(x.t.Context())) },
		"full disk": func(x *tester) { x.setDisk(0, largeDisk) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				x := openManual(t)
				defer x.Close()
				readers := newSlowReaders(x)
				defer readers.close()
				x.fill("m1", base, 10)
				x.fill("leaked", base, 10)
				x.freezeFlush()
				early := readers.begin(math.MinInt64, math.MaxInt64)
				x.delete("leaked", math.MinInt64, math.MaxInt64)
				require.NoError(t, x.Clean(t.Context()))
				late := readers.begin(math.MinInt64, math.MaxInt64)
				time.Sleep(time.Hour)
				require.NoError(t, early.Err())

				need(x)
				time.Sleep(time.Second)
				synctest.Wait()
				require.ErrorContains(t, early.Err(), "obsolete files")
				require.Empty(t, x.UninstalledBlocks())
				require.NoError(t, late.Err())
			})
		})
	}
}
