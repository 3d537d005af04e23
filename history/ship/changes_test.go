// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ship

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/catalog"
)

func TestMasksExpireWithTheirBlocks(t *testing.T) {
	h := newHarness(t)
	h.uploadOld(generate("m", 1, window, hour, 1), window)
	h.delete("m0")
	m := h.get().Masks[0]
	m.Time, m.Maxt = 1, hour
	h.edit(func(e *edit) { catalog.SetMask(&e.changes, m) })

	h.edit(func(e *edit) { e.blocks[0].Proof = catalog.Expired; e.expireMasks(window.To) })
	require.Len(t, h.get().Masks, 1, "the block can be revived")
	h.edit(func(e *edit) { e.blocks = nil; e.expireMasks(hour) })
	require.Len(t, h.get().Masks, 1, "a foreign block can still arrive")
	h.edit(func(e *edit) { e.expireMasks(window.To) })
	require.Empty(t, h.get().Masks)
}
