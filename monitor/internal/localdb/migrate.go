// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

// A store of 0.6.0 or earlier has only the directory samples, and is opened in place:
//
//   - It has no file writers, so package writers treats its series like those whose record a crash
//     has lost.
//   - It has no file last-delete-N, so loadLastDelete sets DB.lacksLastDelete.
//   - The file episodes.json of 0.6.0 is not needed, and is deleted with the store.

// skipReplayedDeletes starts the record of deletes for a store that has none. Any delete that the
// node replays may be older than the samples, so only those after its catch-up apply. Until then,
// no record is written. db.upkeep must be held.
func (db *DB) skipReplayedDeletes() {
	db.lastDelete.Store(db.opts.FSM.LastDelete())
	db.lacksLastDelete.Store(!db.opts.HasCaughtUp())
}
