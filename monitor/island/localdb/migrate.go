// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"math"
	"path/filepath"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/wlog"
)

// Up to 0.8.0, the directory samples was written by a tsdb.DB. It is opened in place:
//
//   - Its log repeats samples of its blocks, in which they may have been deleted (replayFloor).
//   - Its log has checkpoints with content, and tombstones (readCheckpoint, applyOld).
//   - Its blocks may span several windows.
//   - The blocks of samples that were in memory while the disk was low are in spillDir.
//   - The directory samples/chunks_head is not needed, and is deleted with the store.
//
// A store of 0.6.0 or earlier has only the directory samples:
//
//   - It has no file writers, so writers.Filter treats its series like those whose record a crash
//     has lost.
//   - It has no file last-delete-N, so loadLastDelete sets DB.lacksLastDelete.
//   - The file episodes.json of 0.6.0 is not needed, and is deleted with the store.

func spillDir(dir string) string { return filepath.Join(dir, "spilled") }

// replayFloor returns the end of the newest block that a tsdb.DB has written from its head. That block
// must stay as long as the log, or a restart would bring its deleted samples back.
func replayFloor(all []*block) int64 {
	floor := int64(math.MinInt64)
	for _, b := range all {
		if !b.isFromTable() {
			floor = max(floor, b.MaxTime())
		}
	}
	return floor
}

// isFromTable reports whether b has the mark with which TSDB does not skip the older samples of its log.
func (b *block) isFromTable() bool {
	meta := b.Meta()
	return meta.Compaction.FromOutOfOrder()
}

func (r *replayer) readCheckpoint(dir string) error {
	segments, err := wlog.NewSegmentsReader(dir)
	if err != nil {
		return err
	}
	return r.read(dir, segments)
}

// applyOld applies a record that only a tsdb.DB writes. Exemplars and metadata are not needed.
func (r *replayer) applyOld(b []byte) error {
	switch r.decoder.Type(b) {
	case record.MinValidTime:
		floor, err := r.decoder.MinValidTime(b)
		r.floor = max(r.floor, floor)
		return err
	case record.Tombstones:
		return r.applyTombstones(b)
	default:
		return nil
	}
}

func (r *replayer) applyTombstones(b []byte) error {
	stones, err := r.decoder.Tombstones(b, nil)
	if err != nil {
		return err
	}
	for _, stone := range stones {
		ref := r.table.Find(r.series[chunks.HeadSeriesRef(stone.Ref)].labels)
		for i := 0; i < len(stone.Intervals) && ref != 0; i++ {
			if _, err := r.table.Remove(ref, stone.Intervals[i].Mint, stone.Intervals[i].Maxt); err != nil {
				return err
			}
		}
	}
	return nil
}

// skipReplayedDeletes starts the record of deletes for a store that has none. Any delete that the
// node replays may be older than the samples, so only those after its catch-up apply. Until then,
// no record is written. db.upkeep must be held.
func (db *DB) skipReplayedDeletes() {
	db.lastDelete.Store(db.opts.FSM.LastDelete())
	db.lacksLastDelete.Store(!db.opts.HasCaughtUp())
}
