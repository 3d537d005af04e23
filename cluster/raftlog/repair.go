// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/types"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// repairingLog wraps raft-wal and repairs a sealed last segment.
//
// Workaround: raft-wal seals a segment in the append that fills it, and creates the next segment
// later in the background. A crash or a full disk in between makes every append fail with "segment
// is sealed", even after a restart. Truncating the last entry makes raft-wal start a new segment.
// That entry may be committed, so it is saved in the stable store until it has been appended again.
//
// Cost: three fsyncs per such crash. Test: TestRepairSealedTail. The workaround can be removed when
// raft-wal rotates a sealed segment on open.
type repairingLog struct {
	LogStore
	stable  raft.StableStore
	codec   wal.BinaryCodec
	logger  *slog.Logger
	metrics *Metrics

	// mu hides the temporary absence of the last entry from readers. A leader would mistake it for
	// log compaction and send a full snapshot.
	mu sync.RWMutex
}

// newRepairingLog wraps w and completes any repair that a crash interrupted.
func newRepairingLog(w LogStore, stable raft.StableStore, logger *slog.Logger, m *Metrics) (*repairingLog, error) {
	h := &repairingLog{LogStore: w, stable: stable, logger: logger, metrics: m}
	b, err := stable.Get(keyRepairEntry)
	if err != nil || len(b) == 0 {
		return h, err
	}
	var l raft.Log
	if err := h.codec.Decode(b, &l); err != nil {
		return nil, fmt.Errorf("%w: decode the entry saved during log repair: %w", durable.ErrCorrupt, err)
	}
	last, err := w.LastIndex()
	if err != nil {
		return nil, err
	}
	switch {
	case last >= l.Index: // Crashed before the truncation or after the entry was restored.
	case last == 0 || last+1 == l.Index:
		if err := w.StoreLog(&l); err != nil {
			return nil, fmt.Errorf("restore entry %d: %w", l.Index, err)
		}
		logger.Warn("Completed a Raft log repair that was interrupted by a crash", "index", l.Index)
	default:
		return nil, fmt.Errorf("%w: log ends at index %d, but the entry saved during log repair has index %d",
			durable.ErrCorrupt, last, l.Index)
	}
	return h, stable.Set(keyRepairEntry, nil)
}

func (h *repairingLog) StoreLog(l *raft.Log) error { return h.StoreLogs([]*raft.Log{l}) }

func (h *repairingLog) StoreLogs(ls []*raft.Log) error {
	err := h.LogStore.StoreLogs(ls)
	if !errors.Is(err, types.ErrSealed) {
		return err
	}
	if healErr := h.repair(); healErr != nil {
		return fmt.Errorf("%w; repair: %w", err, healErr)
	}
	return h.LogStore.StoreLogs(ls)
}

func (h *repairingLog) repair() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	last, err := h.LogStore.LastIndex()
	if err != nil {
		return err
	}
	var l raft.Log
	if err := h.LogStore.GetLog(last, &l); err != nil {
		return err
	}
	var buf bytes.Buffer
	if err := h.codec.Encode(&l, &buf); err != nil {
		return err
	}
	if err := h.stable.Set(keyRepairEntry, buf.Bytes()); err != nil {
		return err
	}
	if err := h.LogStore.DeleteRange(last, last); err != nil {
		return err
	}
	if err := h.LogStore.StoreLog(&l); err != nil {
		return err
	}
	h.logger.Warn("Repaired the Raft log after a crash left its last segment sealed", "index", last)
	h.metrics.repairs.Inc()
	return h.stable.Set(keyRepairEntry, nil)
}

// GetLog also works around raft-wal returning truncated entries while they are in the segment that it
// appends to. A leader would send them, although it may have deleted the files of their imports. Test:
// TestIdleNodesFreeReplacedBlocks in package cluster.
func (h *repairingLog) GetLog(i uint64, l *raft.Log) error {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if first, err := h.LogStore.FirstIndex(); err == nil && i < first {
		return raft.ErrLogNotFound
	}
	return h.LogStore.GetLog(i, l)
}

func (h *repairingLog) FirstIndex() (uint64, error) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.LogStore.FirstIndex()
}

func (h *repairingLog) LastIndex() (uint64, error) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.LogStore.LastIndex()
}
