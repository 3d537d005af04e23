// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
)

// recovered returns a cluster that has uploaded a block, and was then recovered from predecessor.
func recovered(t *testing.T, predecessor string) *harness {
	h, r := newHarness(t), bucket.Range{To: 2 * hour}
	h.write(generate("m", 2, r, minute, 0))
	h.upload(r)
	h.edit(func(e *edit) {
		e.state.InheritedFor = h.scope
		kv.HistoryUploading.Set(&e.changes, ulid.Make().String(), int64(h.scope))
	})
	h.fsm.RenameCluster(gossip.RecoveredID(predecessor, time.Now()))
	require.NoError(t, h.initialize(t.Context()))
	h.list()
	return h
}

func TestSurvivorOwnsBlocks(t *testing.T) {
	h := recovered(t, "a")
	c := h.get()
	require.True(t, c.Blocks[0].Writable(h.scope))
	require.False(t, sharesWithOriginal(c.State, c.Blocks, h.scope))
}

func TestCloneLeavesBucketToOriginal(t *testing.T) {
	h := recovered(t, "")
	h.edit(func(e *edit) { e.state.InheritedFor, e.state.Record = h.scope, recordName(e.base, h.scope) })
	before := h.objects.Objects()
	h.delete("m0")
	h.settle()
	c := h.get()
	require.Equal(t, bucket.Foreign, c.Blocks[0].Owner)
	require.Empty(t, c.Uploading)
	require.NotEmpty(t, c.Dirty)
	require.NotContains(t, c.Clusters, "a")
	_, err := h.mayWrite(c)
	require.ErrorIs(t, err, errSharedWithOriginal)
	dir, _ := h.block(generate("old", 1, window, hour, 0), window)
	open := func() (objstore.Bucket, error) { return h.objects, nil }
	bf := &Backfiller{Open: open, FSM: h.fsm, Appendable: h, Labels: h.opts.Labels, Dir: h.opts.Samples.Store.Dir}
	require.ErrorIs(t, bf.Put(t.Context(), imports.Upload{Dir: dir, Before: window.To, CheckDeletes: func() error { return nil }}), errSharedWithOriginal)
	require.Equal(t, before, h.objects.Objects())
	require.False(t, sharesWithOriginal(c.State, c.Blocks, h.scope+1), "with other labels")

	h.store = objstore.NewInMemBucket()
	h.list()
	h.edit(func(e *edit) { e.forgetOriginal(h.scope) })
	require.Zero(t, h.get().ClonedScope, "with another bucket")
}
