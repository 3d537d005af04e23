// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
)

func TestMappedFiles(t *testing.T) {
	series := storage.NewListSeries(labels.FromStrings("__name__", "m"), chunks.GenerateSamples(0, 10))
	dir, err := tsdb.CreateBlock([]storage.Series{series}, t.TempDir(), 0, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	b, err := tsdb.OpenBlock(nil, dir, nil, nil)
	require.NoError(t, err)
	defer b.Close()
	files, err := MappedFiles(b)
	require.NoError(t, err)
	require.Len(t, files, 2)
	for i, name := range []string{"index", "chunks/000001"} {
		want, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		require.Equal(t, want, files[i].Bytes())
	}
}
