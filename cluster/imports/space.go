// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// reserve reserves disk space for writing bytes to a file or directory.
func (m *Importer) reserve(path string, bytes int64) (*diskbudget.Reservation, error) {
	space, err := m.fsm.Storage().DiskBudget().Reserve(diskbudget.Import, bytes)
	space.Track(path)
	return space, err
}

// explainDiskFull adds the node and the failed step to an error of the disk budget, whose sizes cover
// only that step. It returns other errors unchanged.
func (m *Importer) explainDiskFull(err error, step string) error {
	if !errors.Is(err, cluster.ErrDiskFull) {
		return err
	}
	return fmt.Errorf("node %s has no space for %s: %w", m.cluster.ID(), step, err)
}

// loadApplied finds the imports that earlier processes have applied. Those with unreadable files are
// left to cleanup.
func (m *Importer) loadApplied() error {
	dirs, err := os.ReadDir(m.dir)
	for _, dir := range dirs {
		id := dir.Name()
		index, applied := m.logIndex(id)
		if x, err := m.list(id); err == nil && applied && index != unknownIndex {
			m.applied[id] = disk.Import{ID: id, Index: index, Blocks: x.Blocks}
		}
	}
	return err
}

// appliedImports implements disk.Imports.
type appliedImports struct{ *Importer }

func (m appliedImports) List() []disk.Import {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(m.applied)), func(x disk.Import) bool { return m.busyLocked(x.ID) })
}

func (m appliedImports) Remove(id string) { m.remove(id) }
