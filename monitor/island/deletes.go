// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// holdDeletes keeps the cluster from forgetting its deletes until releaseDeletes is called. i.mu must
// be held once the Island is shared.
func (i *Island) holdDeletes() {
	if i.releaseHold == nil {
		i.releaseHold = i.opts.FSM.HoldDeletes()
	}
}

// releaseDeletes undoes holdDeletes. i.mu must be held.
func (i *Island) releaseDeletes() {
	if i.releaseHold != nil {
		i.releaseHold()
		i.releaseHold = nil
	}
}

// setAside moves a block of a merge out of the store, because it may have deleted samples.
func (i *Island) setAside(s *store, block string) error {
	s.asideDir = cmp.Or(s.asideDir, i.dir()+"-unmerged-"+time.Now().UTC().Format("20060102T150405Z"))
	err := errors.Join(durable.SyncTree(block), durable.MkdirAll(s.asideDir, 0o777))
	if err == nil {
		err = durable.Rename(block, filepath.Join(s.asideDir, filepath.Base(block)))
	}
	if err != nil {
		return fmt.Errorf("set the unmerged samples aside: %w", err)
	}
	i.failures.Inc()
	i.logger.Error("The samples of island mode are not merged, because the cluster no longer knows all deletes that they have missed",
		"dir", s.asideDir, "remedy", "to merge them anyway, run deucalion import on the directory and repeat your deletes; then remove the directory")
	return nil
}
