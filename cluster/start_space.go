// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import "errors"

// checkDiskSpace returns an error if the disk is too full to start. Before it gives up, it deletes
// any partly fetched snapshot, which may be the reason that the disk is full. A node that has a
// snapshot gets another chance in reclaimToStart.
func (n *Node) checkDiskSpace() error {
	err := n.disk.CheckStart()
	if err == nil {
		return nil
	}
	dropped, dropErr := n.snapshots.DropFetched()
	if dropErr != nil {
		return errors.Join(err, dropErr)
	}
	if dropped {
		n.logger.Warn("Not enough disk space to start; deleted the partial download of another node's snapshot", "err", err)
	}
	if n.snapshots.NewestID() != "" {
		return nil
	}
	return n.disk.CheckStart()
}

// reclaimToStart frees pinned blocks if the disk is too full to start, and returns an error if that
// is not enough. It needs the log and the imports, so it cannot be part of Open.
func (n *Node) reclaimToStart() error {
	err := n.disk.CheckStart()
	if err == nil || n.reclaimer.pins().Bytes == 0 {
		return err
	}
	if err := n.snapshots.DropOlder(); err != nil {
		return err
	}
	if n.disk.CheckStart() == nil {
		return nil
	}
	// Other members cannot fetch an import from a node that does not start either.
	err = n.reclaimer.removeImports(func(uint64) bool { return false })
	return errors.Join(err, n.disk.CheckStart())
}
