// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage"
)

// ImportFiles provides the block files that import entries refer to.
type ImportFiles interface {
	// Ensure waits until all files of x are present and verified, and logs that it is waiting. It
	// returns a directory that has a subdirectory for each block, named by its ULID. index is the
	// log index of the entry.
	//
	// An error means that the files will never be available or that ctx is done. Any error other
	// than ErrSkipImport stops the state machine.
	Ensure(ctx context.Context, index uint64, x entry.Import) (dir string, err error)
}

// SetImportFiles sets the source of imported blocks. It must be called before the first import is
// applied.
func (f *FSM) SetImportFiles(files ImportFiles) { f.local.importFiles = files }

// maxImportResults is the number of import results that a node keeps.
const maxImportResults = 64

// ImportOutcome returns the statistics of an import that this node has applied since it started, or
// ErrUnknownTask. It waits until the imported samples have been compared with the existing ones,
// which continues in the background after the entry is applied.
func (f *FSM) ImportOutcome(ctx context.Context, id string) (storage.ImportStats, error) {
	defer f.replicated.store.Follow(ctx)()
	return f.local.importResults.wait(ctx, id)
}

// mayUndoDelete reports whether a delete was committed after the proposer of x checked its blocks.
func (f *FSM) mayUndoDelete(x entry.Import) bool {
	_, isRetry := f.replicated.requestIDs.known[x.ID] // The proposer must learn that the first attempt took effect.
	if x.DeletesChecked == 0 || isRetry {
		return false
	}
	unchecked, complete := f.DeletesAfter(x.DeletesChecked)
	return len(unchecked) > 0 || !complete
}

func (f *FSM) applyImport(index uint64, x entry.Import) error {
	if !f.replicated.requestIDs.add(x.ID, struct{}{}, maxRequestIDs) {
		return nil // The request was retried after a lost response.
	}
	if f.local.importFiles == nil {
		return errors.New("cannot apply import: this node has no source of import files")
	}
	dir, err := f.local.importFiles.Ensure(f.local.background.ctx, index, x)
	if errors.Is(err, ErrSkipImport) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("get files of import %s: %w", x.ID, err)
	}
	f.recordImportChange(index, x)
	f.recordLastImport(index)
	f.local.importResults.forget(x.ID) // There may be a result from before a Restore.
	job := f.local.importResults.begin(x.ID, maxImportResults)
	err = f.retryOSErrors(index, func() error {
		return f.replicated.store.Import(dir, x.Blocks, func(st storage.ImportStats) {
			f.metrics.imported.WithLabelValues("added").Add(float64(st.Added))
			f.metrics.imported.WithLabelValues("duplicate").Add(float64(st.Refused))
			f.logger.Info("Imported blocks", "id", x.ID, "index", index, "blocks", len(x.Blocks),
				"samples", st.Added, "duplicates", st.Refused)
			job.finish(st)
		})
	})
	if err != nil {
		return err
	}
	for _, b := range x.Blocks {
		f.local.edits.add(Edit{Index: index, Range: entry.TimeRange{Mint: b.MinTime, Maxt: b.MaxTime - 1}})
		f.replicated.maxT.Store(max(f.replicated.maxT.Load(), b.MaxTime-1))
		f.replicated.storedTo = max(f.replicated.storedTo, b.MaxTime-1)
	}
	f.replicated.minValidTime = f.lowestValidTime()
	return nil
}

const (
	// osRetryInterval is the pause between attempts of an operation that failed with an OS error.
	osRetryInterval = 250 * time.Millisecond
	// osRetryTimeout is how long such an operation is retried, unless the disk is full.
	osRetryTimeout = 10 * time.Second
)

// retryOSErrors runs step, and retries it if it fails for lack of an OS resource, because that does
// not indicate a broken invariant. The entry and all later ones wait in the meantime.
//
// If the disk is full, it retries indefinitely; the node is then not ready, and another node leads.
// Other errors, such as too many open files, are returned after osRetryTimeout, which leads to a
// restart of the node. Interrupt ends the retries.
func (f *FSM) retryOSErrors(index uint64, step func() error) error {
	err := step()
	if !isRetryable(err, 0) {
		return err
	}
	f.logger.Error("Cannot apply log entry because of an operating system error; retrying",
		"index", index, "err", err, "advice", durable.Advice(err, f.opts.Dir))
	start := time.Now()
	retry := time.Tick(osRetryInterval)
	for isRetryable(err, time.Since(start)) {
		select {
		case <-f.local.background.ctx.Done():
			return err
		case <-retry:
			err = step()
		}
	}
	f.logger.Info("Finished retrying log entry", "index", index, "err", err)
	return err
}

// isRetryable reports whether to retry after err, given the time since the first attempt.
func isRetryable(err error, waited time.Duration) bool {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return true
	}
	return err != nil && durable.IsSystemError(err) && !errors.Is(err, syscall.EIO) && waited < osRetryTimeout
}
