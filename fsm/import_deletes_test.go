// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// A delete that is committed between the check of an import and its entry must not be undone.
func TestDeleteOvertakesImport(t *testing.T) {
	f, l := newSingleNode(t)
	files := importFiles(t.TempDir())
	f.SetImportFiles(files)
	x, ok := entry.DecodeImport(importEntry(t, f, files, [3]int64{1, 0, 7}))
	require.True(t, ok)
	deleteOther := func(id string) uint64 {
		return l.apply(t, entry.EncodeDelete(entry.Delete{ID: id, Maxt: math.MaxInt64, Selectors: selectMetric("other")})).Index
	}
	empty := dump(t, f)

	x.DeletesChecked = deleteOther("first")
	second := deleteOther("second")
	require.True(t, l.propose(t, entry.EncodeImport(x)).Late)
	require.Equal(t, empty, dump(t, f))

	x.DeletesChecked = second
	require.False(t, l.propose(t, entry.EncodeImport(x)).Late)
	require.EqualValues(t, 1, outcomeOfImport(t, f).Added)

	deleteOther("third")
	require.False(t, l.propose(t, entry.EncodeImport(x)).Late, "a retry reports that the import has taken effect")
}

func TestGoldenCheckedImport(t *testing.T) {
	x := goldenImport()
	x.DeletesChecked = 400
	require.Equal(t, x, goldenKind[entry.Import](t, "import-checked", entry.KindImport, entry.EncodeImport(x)))
}
