// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hold

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/query/selectopts"
	"github.com/deucaliondb/deucalion/internal/rules/pushgap"
	"github.com/deucaliondb/deucalion/monitor/internal/testnode"
	"github.com/deucaliondb/deucalion/storage"
)

// The planner asks for the latest sample only if a selector has no range, which must not hide the
// interval of the series.
func TestSeriesIsBehindOnceASampleIsOverdue(t *testing.T) {
	log := testnode.NewSolo(t)
	_, err := log.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
	require.NoError(t, err)
	const last = 1_000_000
	_, err = testnode.Write(t.Context(), log.FSM, log, func(b *fsm.Batch) {
		b.Series(labels.FromStrings("__name__", "load"))
		for at := int64(last - 50_000); at <= last; at += 5_000 {
			b.Add(storage.Sample{T: at, V: 1})
		}
	})
	require.NoError(t, err)
	gap := pushgap.Gap{Since: time.UnixMilli(last), From: time.UnixMilli(last)}
	h, selector := New(log.FSM, gap), labels.Selector{labels.MustNewMatcher(labels.MatchEqual, "__name__", "load")}
	for at, want := range map[int64]int{last + 4_000: 0, last + 6_000: 1} {
		behind, _, err := h.behind(selectopts.WithLatestOnly(t.Context()), gap, at, &promstorage.SelectHints{End: at}, selector)
		require.NoError(t, err)
		require.Len(t, behind, want)
	}
}
