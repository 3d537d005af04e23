// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"bytes"
	"log/slog"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
)

func TestDeleteInABlockLargerThanTheDisk(t *testing.T) {
	const available = 150 << 10
	h := newHarness(t)
	// The block has no samples in its middle and at its end.
	want := generate("m", 30, bucket.Range{To: 12 * hour}, minute, 1).fill(generate("m", 30, bucket.Range{From: 26 * hour, To: 40 * hour}, minute, 1))
	h.uploadOld(want, window)
	original := h.get().Blocks[0]
	require.Greater(t, original.Bytes(), int64(2*available))
	h.delete("m0")
	delete(want, "m0")

	h.setDisk(0, 1<<20)
	h.settle()
	require.Empty(t, h.get().Retired, "the rewrite must be postponed")
	var log bytes.Buffer
	h.opts.Logger = slog.New(slog.NewTextHandler(&log, nil))
	for range 2 {
		_, err := h.rewriteNext(t.Context(), h.get())
		require.ErrorContains(t, err, "cannot remove deleted", "the status must show the postponement between attempts too")
		h.logFailure(task{name: compactTask}, err)
	}
	require.Equal(t, 1, bytes.Count(log.Bytes(), []byte("task failed")))

	h.setDisk(available, 1<<20)
	before := h.written()
	for h.step() {
		h.requireSamples(want, h.get(), 0)
		h.elect(h.shipper)
	}
	require.LessOrEqual(t, h.peakScratch, int64(available))
	require.Less(t, h.written()-before, original.Bytes()*5/4, "each leader must resume the rewrite")
	parts := h.get().Blocks
	h.requireSamples(want, bucket.Catalog{Blocks: parts}, 0)
	metas, err := h.loadMetas(t.Context(), parts)
	require.NoError(t, err)
	last := len(parts) - 1
	require.NotContains(t, metas[0].Sources(), original.ULID)
	require.Contains(t, metas[last].Sources(), original.ULID)
	require.Len(t, metas[last].Origin().Removals.Parts, last)

	// The original protects against the loss of any part.
	require.NoError(t, h.objects.Delete(t.Context(), parts[0].ULID.String()+"/index"))
	holds, _ := h.proofHolds(t.Context(), h.get(), h.get().Retired[0], true)
	require.False(t, holds)
	h.list()
	h.settle()
	require.Empty(t, unhealthyBlocks(h.get()))
	h.requireSamples(want, bucket.Catalog{Blocks: h.get().Blocks}, 0)
}

func TestMergesFitOnTheDisk(t *testing.T) {
	const available = 150 << 10
	h, want := newHarness(t), generate("m", 15, window, minute, 1)
	h.write(want)
	for from := window.From; from < window.To; from += 4 * hour {
		h.upload(bucket.Range{From: from, To: from + 4*hour})
	}
	h.setDisk(available, 1<<40)
	h.settle()
	require.LessOrEqual(t, h.peakScratch, int64(available))
	require.Less(t, len(h.get().Blocks), 12)

	h.setDisk(1<<40, 1<<40)
	h.settle()
	require.Len(t, h.get().Blocks, 1)
	h.requireSamples(want, h.get(), 0)
}

func TestListingCommitsAnUploadedRewrite(t *testing.T) {
	h := newHarness(t)
	h.uploadOld(generate("a", 1, window, hour, 1), window)
	h.uploadOld(generate("b", 1, window, hour, 1), window)
	inputs := h.get().Blocks
	h.settle()
	want := h.get()
	h.edit(func(e *edit) {
		e.blocks = inputs
		kv.HistoryUploading.Set(&e.changes, want.Blocks[0].ULID.String(), int64(h.scope))
	})
	h.list()
	require.Equal(t, want.Blocks, h.get().Blocks)
	require.Equal(t, want.Retired, h.get().Retired)
}

func TestListingKeepsTheOriginalOfALostPart(t *testing.T) {
	h := newHarness(t)
	h.uploadOld(generate("m", 20, window, minute, 1), window)
	h.delete("m0")
	h.setDisk(0, 1<<20)
	h.settle()
	original := h.get().Blocks[0]
	h.setDisk(150<<10, 1<<20)
	h.settle()
	parts := h.get().Blocks
	require.Greater(t, len(parts), 1)

	// The last part is not committed, and the first one has been found broken.
	require.NoError(t, h.objects.Delete(t.Context(), parts[0].ULID.String()+"/index"))
	h.edit(func(e *edit) {
		last := parts[len(parts)-1].ULID
		e.remove(last)
		kv.HistoryUploading.Set(&e.changes, last.String(), int64(h.scope))
		*e.block(original.ULID) = original
		lost := e.block(parts[0].ULID)
		lost.Proof, lost.Successor = bucket.Superseded, original.ULID
	})
	h.list()
	require.Zero(t, newEdit(h.get(), 0).block(original.ULID).Proof)
}

// startRewrite writes the first part of a block. The rest of the block has only the series late0.
func startRewrite(t *testing.T) (h *harness, original bucket.Block, early samples) {
	h, early = newHarness(t), generate("early", 1, bucket.Range{To: 2 * hour}, minute, 1)
	late := generate("late", 1, bucket.Range{From: 46 * hour, To: window.To}, minute, 1)
	h.uploadOld(generate("bulk", 1, window, minute/10, 1).fill(early).fill(late), window)
	original = h.get().Blocks[0]
	h.delete("bulk0")
	h.setDisk(150<<10, 1<<10) // No merge fits.
	h.step()
	require.Len(t, h.get().Blocks, 2)
	return h, original, early
}

// successorOf returns the meta.json of the block in service that names id as a source.
func (h *harness) successorOf(id ulid.ULID) *bucket.Meta {
	metas, err := h.loadMetas(h.Context(), h.get().Blocks)
	require.NoError(h, err)
	metas = slices.DeleteFunc(metas, func(m *bucket.Meta) bool { return m.ULID == id || !slices.Contains(m.Sources(), id) })
	require.Len(h, metas, 1)
	return metas[0]
}

func TestDeleteEmptiesTheRestOfARewrite(t *testing.T) {
	h, original, want := startRewrite(t)
	h.delete("late0")
	h.settle()
	h.requireSamples(want, bucket.Catalog{Blocks: h.get().Blocks}, 0)
	require.Equal(t, h.get().NewestDelete(), h.successorOf(original.ULID).Origin().Removals.NewestDelete)
}

func TestDeleteEmptiesTheLastPart(t *testing.T) {
	h, original, _ := startRewrite(t)
	h.settle()
	m := h.successorOf(original.ULID)
	h.delete("late0")
	h.settle()
	c := h.get()
	last, _ := c.Find(m.ULID)
	require.Equal(t, bucket.Deleted, last.Proof)
	removals := originOfEmptied(c, last, m, originOf(h.fsm)).Removals
	require.Equal(t, c.NewestDelete(), removals.NewestDelete)
	require.Equal(t, []bucket.Part{{BlockDesc: descOf(c.Blocks[0]), Index: last.Index}}, removals.Parts)

	last.Health = bucket.Corrupt
	require.Nil(t, originOfEmptied(c, last, m, originOf(h.fsm)), "a delete of some series does not explain a lost block")
}

func TestRewriteNamesALostPart(t *testing.T) {
	h, _, _ := startRewrite(t)
	h.settle()
	lost, last := h.get().Blocks[0], h.get().Blocks[1]
	require.NoError(t, bucket.Delete(t.Context(), h.objects, lost.ULID, false))
	h.list()
	h.list() // The rewrite may take longer than the listing interval.
	h.settle()
	o := h.successorOf(lost.ULID).Origin()
	require.Equal(t, []bucket.Part{{BlockDesc: descOf(last), Index: o.Index}}, o.Removals.Parts)
}
