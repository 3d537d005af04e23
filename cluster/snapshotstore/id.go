// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"fmt"
	"strings"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// snapshotID is the parsed name of a snapshot.
type snapshotID struct {
	term, index uint64
	msec        int64
}

func (id snapshotID) String() string { return fmt.Sprintf("%d-%d-%d", id.term, id.index, id.msec) }

func parseSnapshotID(s string) (id snapshotID, ok bool) {
	_, err := fmt.Sscanf(s, "%d-%d-%d", &id.term, &id.index, &id.msec)
	return id, err == nil && id.String() == s
}

// indexOf returns the index in a snapshot's directory name, or 0 if name is not a snapshot.
func indexOf(name string) uint64 {
	id, ok := parseSnapshotID(strings.TrimSuffix(name, durable.CorruptSuffix))
	if !ok {
		return 0
	}
	return id.index
}
