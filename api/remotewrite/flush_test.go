// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/fakeheap"
	"github.com/deucaliondb/deucalion/test/testkit/solo"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// A request that needs the memory of the samples fits when it is retried, even if nothing else is
// written in the meantime.
func TestLargeRequestStartsFlush(t *testing.T) {
	policy := memory.NewWithHeap(fakeheap.Empty(memory.LimitFor(20 << 20)))
	f, err := fsm.Open(fsm.Options{Dir: t.TempDir(), Memory: policy}, "")
	require.NoError(t, err)
	defer func() { require.NoError(t, f.Close()) }()
	log := &solo.Node{FSM: f}
	h := New(Config{FSM: f, Proposer: log, RPC: testnode.Lone("n1")})
	write := func(from, to int64) {
		b := f.NewBatch()
		defer b.Release()
		for i := range 100 {
			b.Series(labels.FromStrings("__name__", "m", "i", strconv.Itoa(i)))
			for ts := from; ts < to; ts++ {
				b.Add(storage.Sample{T: ts, V: 1 / float64(ts)})
			}
		}
		_, err := b.Commit(t.Context(), log)
		require.NoError(t, err)
	}
	try := func(bytes int64) error {
		req := h.requests.Get().(*request)
		defer h.release(t.Context(), req)
		return h.reserve(req, int(bytes))
	}
	write(1, 1500)
	size := policy.MaxBurstAllowance(memory.Requests) - policy.Used(memory.Samples)/4
	require.ErrorIs(t, try(size), ErrBusy)
	require.Eventually(t, func() bool { return !errors.Is(try(size), ErrBusy) }, 10*time.Second, 10*time.Millisecond)
	require.NoError(t, try(size))

	write(1500, 1510)
	require.ErrorIs(t, try(policy.MaxBurstAllowance(memory.Requests)), ErrTooLarge, "a few samples are not worth a block")
}
