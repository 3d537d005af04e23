// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/prometheus/prometheus/promql"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/fileutil"
)

// activeFile is Prometheus's memory-mapped list of running queries, which is logged after a crash.
// Queries must work on a full disk, so the first failed write disables the list until a restart.
// quarantine.InflightFile, which also records queries, resumes by itself.
type activeFile struct {
	name     string
	list     *promql.ActiveQueryTracker
	logger   *slog.Logger
	disabled atomic.Bool
}

func openActiveFile(dir string, size int, logger *slog.Logger) (*activeFile, error) {
	f := &activeFile{name: filepath.Join(dir, "queries.active"), logger: logger}
	var err error
	fault := fileutil.CatchWriteFault(func() { f.list, err = promql.NewActiveQueryTracker(dir, size, logger) })
	if fault != nil || durable.IsNoSpace(err) {
		f.disable(cmp.Or(fault, err))
		return f, nil
	}
	return f, err
}

func (f *activeFile) insert(ctx context.Context, query string) (index int, err error) {
	f.update(func() { index, err = f.list.Insert(ctx, query) })
	return index, err
}

func (f *activeFile) delete(index int) { f.update(func() { f.list.Delete(index) }) }

func (f *activeFile) update(write func()) {
	if f.disabled.Load() {
		return
	}
	if err := fileutil.CatchWriteFault(write); err != nil {
		f.disable(err)
	}
}

// disable also removes the file, so that the next start does not log queries that had finished.
func (f *activeFile) disable(cause error) {
	if f.disabled.Swap(true) {
		return
	}
	err := errors.Join(cause, os.RemoveAll(f.name))
	f.logger.Warn("Failed to write the list of active queries; queries run without it until the next restart", "file", f.name, "err", err)
}
