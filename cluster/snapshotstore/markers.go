// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"encoding/json"
	"errors"
	"math"
	"os"
	"path/filepath"
	"strconv"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// verifyAllName is a marker file in the data directory that makes the next Open verify every byte of
// the suspects that it lists.
const verifyAllName = "verify-all"

// VerifyBlocks makes the next Open of the data directory dir verify every byte of the given blocks, or
// of every snapshot if there are none.
func VerifyBlocks(dir string, ids []ulid.ULID) error {
	return writeSuspects(filepath.Join(dir, verifyAllName), snapshot.Suspects{All: len(ids) == 0, Blocks: ids})
}

// suspectsName is a file in a quarantined snapshot. It has the suspects of the start that has
// quarantined the snapshot, so that the catch-up need not search for the corrupt blocks.
const suspectsName = "suspects"

func writeSuspects(name string, s snapshot.Suspects) error {
	line, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return durable.ReplaceLine(name, line)
}

// readSuspects suspects all blocks if the file is missing, empty or corrupt.
func readSuspects(name string) (s snapshot.Suspects) {
	line, err := durable.ReadLine(name)
	if err != nil || json.Unmarshal(line, &s) != nil {
		return snapshot.Suspects{All: true}
	}
	return s
}

// differsName is a marker file in the data directory. See QuarantineUnchecked.
const differsName = "catch-up-differs"

// QuarantineUnchecked makes the next Open of the data directory dir quarantine the snapshots that hold
// the unchecked result of a catch-up, because that has turned out to be wrong. The next catch-up then
// fetches the unchecked time range again, and keeps the other blocks.
func QuarantineUnchecked(dir string) error {
	return durable.ReplaceFile(filepath.Join(dir, differsName), nil)
}

// rejectingUnchecked returns a function that is like verify, but also fails for a snapshot with an
// unchecked time range.
func rejectingUnchecked(verify func(dir string) error) func(dir string) error {
	return func(dir string) error {
		m, err := snapshot.ReadManifest(dir)
		if err == nil && m.CatchUpState().Unchecked != nil {
			return fsm.ErrDiffers
		}
		return verify(dir)
	}
}

func hasMarker(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil
}

// dropAfterName is a marker file in the data directory. It holds an index, and the next Open
// deletes all later snapshots.
const dropAfterName = "drop-after"

// DropAfter makes the next Open of the data directory dir delete all snapshots after index, because
// they have diverged from the cluster's log. The caller must then quarantine the log too; see
// LogDiverged.
func DropAfter(dir string, index uint64) error {
	return durable.ReplaceFile(filepath.Join(dir, dropAfterName), strconv.AppendUint(nil, index, 10))
}

// LogDiverged reports whether Open found a DropAfter marker, which means that the local log has
// diverged.
func (s *Store) LogDiverged() bool { return s.dropAfter != math.MaxUint64 }

// LogReplaced removes the DropAfter marker. Call it once the diverged log has been removed.
func (s *Store) LogReplaced() error { return KeepAll(filepath.Dir(s.dir)) }

// readDropAfter returns the index in the DropAfter marker, or math.MaxUint64 if there is no marker.
func readDropAfter(dir string) (uint64, error) {
	b, err := os.ReadFile(filepath.Join(dir, dropAfterName))
	if errors.Is(err, os.ErrNotExist) {
		return math.MaxUint64, nil
	}
	if err != nil {
		return 0, err
	}
	// A corrupt marker parses as 0, which drops all snapshots.
	index, _ := strconv.ParseUint(string(b), 10, 64)
	return index, nil
}
