// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"slices"

	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// compact replaces the source blocks with one block that omits their deleted and expired samples,
// or with no block if no samples remain. With splitAt, it splits a single source at those
// times. s.compactMu must be held.
//
// Deletes that arrive during the compaction are collected in s.compactionDeletes and applied to the
// output block.
func (s *Store) compact(sources []*block, splitAt ...int64) error {
	s.mu.Lock()
	var old []blockView
	for _, b := range s.blocks {
		if slices.Contains(sources, b) {
			old = append(old, b.viewLocked())
		}
	}
	sourceDropped := len(old) != len(sources) // By retention or a Reset.
	if s.closed || sourceDropped {
		s.mu.Unlock()
		return nil
	}
	for _, h := range old {
		h.b.Pin()
		defer h.b.Unpin()
	}
	s.compactionDeletes = &[]Deletion{}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.compactionDeletes = nil
	}()
	resets, expired := s.resets, s.Expiry().Removable().Deletes()
	s.mu.Unlock()

	output, err := s.writeCompacted(old, expired, splitAt)
	if err != nil {
		return err
	}
	failpoint.Point(failpoint.CompactionBeforeInstall)
	s.installCompacted(old, output, resets)
	return nil
}

// writeCompacted writes the output blocks of a compaction. There are none if no samples remain.
func (s *Store) writeCompacted(old []blockView, expired []Deletion, splitAt []int64) ([]*blocks.Block, error) {
	var from []blocks.Source
	for _, h := range old {
		x, err := h.source(s.ctx, expired...)
		if err != nil {
			return nil, err
		}
		from = append(from, x)
	}
	if len(splitAt) > 0 {
		return s.folder.MakeSplit(s.ctx, from[0], splitAt)
	}
	b, err := s.folder.MakeCompacted(s.ctx, from...)
	if b == nil {
		return nil, err
	}
	return []*blocks.Block{b}, nil
}

// installCompacted replaces the source blocks with the output blocks.
func (s *Store) installCompacted(sources []blockView, output []*blocks.Block, resets int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var installed []*block // Sources that are still installed.
	// Whether all other sources were dropped by retention. If so, the output is still correct,
	// because queries hide samples below the cutoff.
	othersExpired := true
	for _, h := range sources {
		if slices.Contains(s.blocks, h.b) {
			installed = append(installed, h.b)
		} else {
			othersExpired = othersExpired && h.b.beyondRetention(s.cutoff.Load())
		}
	}
	var fresh []*block
	for _, b := range output {
		fresh = append(fresh, newBlock(b, *s.compactionDeletes))
	}
	wasReset := s.resets != resets
	if s.closed || wasReset || !othersExpired {
		unpin(fresh...)
		return
	}
	s.replaceLocked(installed, fresh)
	s.dropExpiredLocked()
	kick(s.kickResolve)
}
