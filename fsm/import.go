// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"fmt"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// ImportFiles provides the block files that import entries refer to.
type ImportFiles interface {
	// Ensure waits until all files of x are present and verified, and logs that it is waiting. It
	// returns a directory that has a subdirectory for each block, named by its ULID. index is the
	// log index of the entry.
	//
	// An error means that the files will never be available or that ctx is done. Any error other
	// than ErrLeaveOut stops the state machine.
	Ensure(ctx context.Context, index uint64, x entry.Import) (dir string, err error)
}

// importing is what this node knows of imports, no part of the replicated state.
type importing struct {
	importFiles ImportFiles
	imports     jobTracker[storage.ImportStats]
}

// SetImportFiles sets the source of imported blocks. It must be called before the first import is
// applied.
func (i *importing) SetImportFiles(files ImportFiles) { i.importFiles = files }

// maxImportResults is the number of import results that a node keeps.
const maxImportResults = 64

// ImportOutcome returns the statistics of an import that this node has applied since it started, or
// ErrUnknownTask. It waits until the imported samples have been compared with the existing ones,
// which continues in the background after the entry is applied.
func (i *importing) ImportOutcome(ctx context.Context, id string) (storage.ImportStats, error) {
	return i.imports.wait(ctx, id)
}

func (f *FSM) applyImport(index uint64, x entry.Import) error {
	if !f.requestIDs.add(x.ID, struct{}{}, maxRequestIDs) {
		return nil // The request was retried after a lost response.
	}
	if f.importFiles == nil {
		return errors.New("cannot apply import: this node has no source of import files")
	}
	dir, err := f.importFiles.Ensure(f.ctx, index, x)
	if errors.Is(err, ErrLeaveOut) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("get files of import %s: %w", x.ID, err)
	}
	f.recordImportChange(index, x)
	f.recordLastImport(index)
	f.imports.forget(x.ID) // There may be a result from before a Restore.
	job := f.imports.begin(x.ID, maxImportResults)
	err = f.retryOSErrors(index, func() error {
		return f.store.Import(dir, x.Blocks, func(st storage.ImportStats) {
			f.metrics.imported.WithLabelValues("added").Add(float64(st.Added))
			f.metrics.imported.WithLabelValues("duplicate").Add(float64(st.Refused))
			f.log.Info("Imported blocks", "id", x.ID, "index", index, "blocks", len(x.Blocks), "samples", st.Added, "duplicates", st.Refused)
			job.finish(st)
		})
	})
	if err != nil {
		return err
	}
	for _, b := range x.Blocks {
		f.maxT.Store(max(f.maxT.Load(), b.MaxTime-1))
		f.storedTo = max(f.storedTo, b.MaxTime-1)
	}
	f.minValidTime = f.lowestValidTime()
	return nil
}
