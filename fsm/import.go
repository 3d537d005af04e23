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

// ImportFiles knows where the files of imports are.
type ImportFiles interface {
	// Ensure returns the directory with the blocks of x, each in a directory named by
	// its ULID, all files present and right. It waits until they are, and logs that;
	// an error means that they will never be, or that ctx ended, and stops the state
	// machine. index is that of the entry.
	Ensure(ctx context.Context, index uint64, x entry.Import) (dir string, err error)
}

// importing is what this node knows of imports, no part of the replicated state.
type importing struct {
	importFiles ImportFiles
	imports     outcomes[storage.ImportStats]
}

// SetImportFiles must be called before the first Apply of an import.
func (i *importing) SetImportFiles(files ImportFiles) { i.importFiles = files }

// importMemory is how many outcomes of imports are remembered.
const importMemory = 64

// ImportOutcome tells what became of an import that this node has applied since its start; ErrUnknownTask if it knows
// nothing of it. It waits until the import is compared with what was there, which goes on after the entry is applied.
func (i *importing) ImportOutcome(ctx context.Context, id string) (storage.ImportStats, error) {
	return i.imports.wait(ctx, id)
}

func (f *FSM) applyImport(index uint64, x entry.Import) error {
	if !f.requests.add(x.ID, struct{}{}, requestMemory) {
		return nil // a retry after a lost answer
	}
	if f.importFiles == nil {
		return errors.New("this node keeps no files of imports")
	}
	dir, err := f.importFiles.Ensure(f.ctx, index, x)
	if errors.Is(err, ErrLeaveOut) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("files of import %s: %w", x.ID, err)
	}
	f.noteImport(index, x)
	f.recordImport(index)
	f.imports.forget(x.ID) // from before a Restore
	job := f.imports.begin(x.ID, importMemory)
	err = f.untilAllowed(index, func() error {
		return f.store.Import(dir, x.Blocks, func(st storage.ImportStats) {
			f.m.imported.WithLabelValues("added").Add(float64(st.Added))
			f.m.imported.WithLabelValues("duplicate").Add(float64(st.Refused))
			f.log.Info("Imported blocks", "id", x.ID, "index", index, "blocks", len(x.Blocks), "samples", st.Added, "duplicates", st.Refused)
			job.end(st)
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
