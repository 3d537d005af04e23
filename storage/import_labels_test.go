// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

// hugeLabel unpacks a block written by a TSDB built with the slicelabels tag. One series of the
// metric "huge" has a label of 16 MiB plus one byte.
func hugeLabel(t *testing.T) string {
	f, err := os.Open("testdata/huge-label.tar.gz")
	require.NoError(t, err)
	defer f.Close()
	unzipped, err := gzip.NewReader(f)
	require.NoError(t, err)
	dir := t.TempDir()
	for files := tar.NewReader(unzipped); ; {
		h, err := files.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		require.NoError(t, err)
		if h.Typeflag != tar.TypeReg {
			continue
		}
		path := filepath.Join(dir, h.Name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		b, err := io.ReadAll(files)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(path, b, 0o644))
	}
}

// longLabel writes a block with a label that exceeds MaxLabelBytes, but that Prometheus code can
// handle.
func longLabel(t *testing.T) string {
	dir := t.TempDir()
	w, err := tsdb.NewBlockWriter(slog.New(slog.DiscardHandler), dir, math.MaxInt64/4)
	require.NoError(t, err)
	app := w.AppenderV2(t.Context())
	_, err = app.Append(0, labels.FromStrings("__name__", "huge", "text", strings.Repeat("x", MaxLabelBytes)), 0, base, 1, nil, nil, promstorage.AppendV2Options{})
	require.NoError(t, err)
	require.NoError(t, app.Commit())
	id, err := w.Flush(t.Context())
	require.NoError(t, err)
	require.NoError(t, w.Close())
	return filepath.Join(dir, id.String())
}

// A foreign block may contain labels that would crash every node that reads it.
func TestImportRejectsOversizedLabels(t *testing.T) {
	for name, block := range map[string]func(*testing.T) string{"huge": hugeLabel, "long": longLabel} {
		for _, trusted := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				x := openManual(t)
				_, err := x.PrepareImport(t.Context(), block(t), t.TempDir(), math.MaxInt64, trusted)
				require.ErrorIs(t, err, ErrImport)
				require.ErrorContains(t, err, `labels of a series of the metric "huge" are too long: more than 1048576 bytes`)
				require.Less(t, len(err.Error()), 1024)
			})
		}
	}
}
