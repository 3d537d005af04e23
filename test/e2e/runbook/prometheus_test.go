// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package runbook_test

import (
	"log/slog"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

// writeBlocks writes the history to dir as Prometheus blocks.
func (s *site) writeBlocks(dir string) {
	for _, age := range historyAges {
		w, err := tsdb.NewBlockWriter(slog.New(slog.DiscardHandler), dir, tsdb.DefaultBlockDuration)
		require.NoError(s, err)
		s.appendBatch(w, s.began.Add(-age))
		_, err = w.Flush(s.Context())
		require.NoError(s, err)
		require.NoError(s, w.Close())
	}
}

// writePrometheusDir makes dir the data directory of a Prometheus that has the history in blocks,
// and current samples in its write-ahead log.
func (s *site) writePrometheusDir(dir string) {
	db, err := tsdb.Open(dir, slog.New(slog.DiscardHandler), nil, tsdb.DefaultOptions(), nil)
	require.NoError(s, err)
	s.appendBatch(db, time.Now())
	require.NoError(s, db.Close())
	s.writeBlocks(dir)
}

func (s *site) appendBatch(to storage.Appendable, end time.Time) {
	app := to.Appender(s.Context())
	for _, series := range s.batch(end) {
		for _, x := range series.Samples {
			_, err := app.Append(0, series.ToLabels(&labels.ScratchBuilder{}, nil), x.Timestamp, x.Value)
			require.NoError(s, err)
		}
	}
	require.NoError(s, app.Commit())
}
