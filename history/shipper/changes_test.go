// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
)

func TestMasksExpireWithTheirBlocks(t *testing.T) {
	h := newHarness(t)
	h.uploadOld(generate("m", 1, window, hour, 1), window)
	h.delete("m0")
	m := h.get().Masks[0]
	m.Time, m.Maxt = 1, hour
	h.edit(func(e *edit) { bucket.SetMask(&e.changes, m) })

	h.edit(func(e *edit) { e.blocks[0].Proof = bucket.Expired; e.expireMasks(window.To) })
	require.Len(t, h.get().Masks, 1, "the block can be revived")
	h.edit(func(e *edit) { e.blocks = nil; e.expireMasks(hour) })
	require.Len(t, h.get().Masks, 1, "a foreign block can still arrive")
	h.edit(func(e *edit) { e.expireMasks(window.To) })
	require.Empty(t, h.get().Masks)
}

func TestErasedMasksStayWhileTheyHideSamples(t *testing.T) {
	h := newHarness(t)
	h.uploadOld(generate("m", 1, window, hour, 1), window)
	h.delete("m0")
	m, blocks := h.get().Masks[0], h.get().Blocks
	// requireMask makes a change to a catalog without blocks, and requires the mask to survive it.
	requireMask := func(why string, change func(*edit)) {
		t.Helper()
		h.edit(func(e *edit) {
			e.blocks, e.state.Gaps, e.state.ExtraLabels = nil, nil, nil
			change(e)
			e.eraseMasks(h.opts.FSM)
		})
		require.Len(t, h.get().Masks, 1, why)
	}
	setTime := func(at int64) {
		m.Time = at
		h.edit(func(e *edit) { bucket.SetMask(&e.changes, m) })
	}
	recent := m.Time
	setTime(1)
	requireMask("no cleanup has followed the delete", func(*edit) {})
	h.apply(entry.EncodeErase(entry.Erase{Through: m.Index}))
	requireMask("a block has the samples", func(e *edit) { e.blocks = slices.Clone(blocks) })
	requireMask("a retired block can be revived", func(e *edit) {
		e.blocks = slices.Clone(blocks)
		e.blocks[0].Proof = bucket.Expired
	})
	requireMask("an unreadable block may have the samples", func(e *edit) { e.state.Gaps = []bucket.Gap{{Range: window}} })
	requireMask("blocks with other labels may be adopted", func(e *edit) { e.state.ExtraLabels = []string{"zone"} })
	setTime(recent)
	requireMask("an upload may still appear", func(*edit) {})
	setTime(1)
	h.edit(func(e *edit) { e.eraseMasks(h.opts.FSM) })
	require.Empty(t, h.get().Masks)
}
