// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// checkSpaceToCopy returns an error if the named block cannot be hard-linked because it belongs to
// another user, and copies of the pending blocks do not fit. The disk budget would admit one copy
// after another until the disk is nearly low, and the old files could not be deleted yet.
func (mg *Migrator) checkSpaceToCopy(name string) error {
	probe := filepath.Join(mg.workDir(), "link")
	linkErr := durable.Link(filepath.Join(mg.opts.Dir, name, "index"), probe)
	_ = os.Remove(probe) // The work directory is removed anyway.
	if !errors.Is(linkErr, fs.ErrPermission) {
		return nil
	}
	var needed int64
	for _, pending := range mg.pending(Scan(mg.opts.Dir)) {
		needed += durable.Size(filepath.Join(mg.opts.Dir, pending))
	}
	available := mg.opts.FSM.Storage().DiskBudget().Available()
	if needed <= available {
		return nil
	}
	err := fmt.Errorf("the blocks cannot be hard-linked, and copies need %d bytes, but only %d are available: %w", needed, available, linkErr)
	return durable.WithAdvice(err, mg.opts.Dir)
}

// warnAboutSpace warns if the disk cannot hold the old blocks and as many new samples, which it has
// to after one retention period.
func (mg *Migrator) warnAboutSpace(d Directory) {
	var bytes int64
	for _, block := range d.Blocks {
		bytes += durable.Size(block)
	}
	available := mg.opts.FSM.Storage().DiskBudget().Available()
	if bytes > available {
		mg.logger.Warn("The old Prometheus files will fill the disk, because retention cannot free their space",
			"dir", mg.opts.Dir, "bytes", bytes, "available", available,
			"remedy", "delete them once the migration is complete, move them to another disk, or enlarge the disk")
	}
}
