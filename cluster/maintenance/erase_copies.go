// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// eraseReaderStall is how long an attempt waits for the next copy to be deleted. It covers the default
// timeout of a query, and the lease on a snapshot that another node has fetched. The attempt then
// reports the user of a copy, and the next one continues to wait.
const eraseReaderStall = 2 * time.Minute

// heldCopy is a directory that may have erased series, and that its user deletes when it is done.
type heldCopy struct {
	dir  string
	user string // For the error message.
}

// is reports whether c and other are the same copy. A snapshot is renamed before it is deleted.
func (c heldCopy) is(other heldCopy) bool {
	return strings.TrimSuffix(c.dir, durable.TmpSuffix) == strings.TrimSuffix(other.dir, durable.TmpSuffix)
}

// temporaryBlocks has the patterns of the directories, within the data directory, into which other
// components copy samples.
var temporaryBlocks = []heldCopy{
	{"live/block-*", "a backup"},                          // See fsm.FSM.WriteBlock.
	{"imports/export-*", "a backup or restore"},           // See imports.Importer.Export.
	{"objstore-cache/block-*", "an upload to the bucket"}, // See package shipper.
	{"remote-write/merged-*", "remote write"},             // See package remote.
}

// listCopies returns the copies of samples that this node has besides its blocks, its retained
// snapshots, its imports and its log.
func (e *eraser) listCopies() ([]heldCopy, error) {
	var copies []heldCopy
	for _, dir := range e.fsm.Storage().UninstalledBlocks() {
		copies = append(copies, heldCopy{dir, "a query, backup, upload, snapshot or consistency check"})
	}
	snapshots, err := e.reclaimer.store.Unretained()
	if err != nil {
		return nil, fmt.Errorf("list the Raft snapshots: %w", err)
	}
	for _, dir := range snapshots {
		copies = append(copies, heldCopy{dir, "a Raft snapshot or its transfer"})
	}
	for _, x := range temporaryBlocks {
		names, _ := fs.Glob(os.DirFS(e.dir), x.dir) // Only fails for a malformed pattern.
		for _, name := range names {
			copies = append(copies, heldCopy{filepath.Join(e.dir, name), x.user})
		}
	}
	return copies, nil
}

// awaitCopies waits until all of e.copies have been deleted. Later copies do not count, because they
// were made from the rewritten blocks.
func (e *eraser) awaitCopies(ctx context.Context) error {
	ctx, cancel := progress.Watch(ctx, eraseReaderStall)
	defer cancel()
	step := progress.Begin(ctx, "Waiting for the readers of replaced files", int64(len(e.copies)), "directories")
	defer step.End()
	for left := len(e.copies); ; {
		current, err := e.listCopies()
		if err != nil {
			return err
		}
		held := slices.DeleteFunc(current, func(c heldCopy) bool { return !slices.ContainsFunc(e.copies, c.is) })
		if len(held) == 0 {
			return nil
		}
		if len(held) < left {
			step.Add(int64(left - len(held)))
			left = len(held)
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%s is still in use by %s, or could not be deleted", held[0].dir, held[0].user)
		}
		timeutil.Sleep(ctx, erasePollInterval)
	}
}
