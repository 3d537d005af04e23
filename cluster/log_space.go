// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"github.com/deucaliondb/deucalion/cluster/internal/disk/blockspace"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// normalLogBytes returns the size of the Raft log without a backlog for remote-write endpoints.
func (c *Config) normalLogBytes() int64 {
	// The first and the last segment take their full size, however few entries they hold.
	return c.TrailingLogBytes + c.SnapshotLogBytes + 2*int64(c.LogSegmentBytes)
}

// measureLog returns the first index of the log and its size. Both are zero if it is empty.
func (n *Node) measureLog() (first uint64, _ blockspace.Log) {
	first, last, err := raftlog.Bounds(n.log.Log)
	if err != nil || first == 0 { // The log store reports its own errors.
		return 0, blockspace.Log{}
	}
	log := blockspace.Log{Entries: last + 1 - first, Normal: n.cfg.normalLogBytes(), Segment: int64(n.cfg.LogSegmentBytes)}
	// Raft needs the last entry.
	lastCovered := min(n.snapshots.Oldest(), last-1)
	if lastCovered >= first {
		log.Covered = lastCovered + 1 - first
	}
	// The files are measured, because the mean size of the entries is unknown after a restart.
	for _, path := range raftlog.Files(n.raftDir(), n.cfg.LogStore, false) {
		log.Bytes += durable.Size(path)
	}
	if n.cfg.LogStore == raftlog.BoltDB { // Its file never shrinks, but reuses the truncated part.
		meanBytes, _ := n.log.MeanBytes()
		log.Bytes = min(log.Bytes, meanBytes*int64(log.Entries))
	}
	return first, log
}

// unaffordableLog returns the last index that the log must give up so that writes can continue, or 0.
// It leaves space for the next flush too, because all nodes flush at the same time.
func (n *Node) unaffordableLog() uint64 {
	first, log := n.measureLog()
	if log.Excess() == 0 {
		return 0
	}
	wantedFree := blockspace.WantedFree(n.cfg.MinFree, log.Segment)
	margin := wantedFree - n.cfg.MinFree
	missing := margin - n.DiskBudget().Available()
	if n.reclaimer.isLow() {
		missing = max(missing, wantedFree-n.disk.Free())
	}
	entries := log.EntriesToFree(missing)
	if entries == 0 {
		return 0
	}
	return first + entries - 1
}

// trimUnaffordableLog does not wait for Raft, which truncates the log only after a snapshot. Without
// writes, the next one can be half an hour away.
func (n *Node) trimUnaffordableLog() error {
	last := n.unaffordableLog()
	// A truncation writes the log's metadata, and its failure would stop the node.
	if last == 0 || n.space().Exhausted() {
		return nil
	}
	_, err := n.reclaimer.truncateBefore(last + 1)
	return err
}
