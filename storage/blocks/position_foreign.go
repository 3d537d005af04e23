// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"
)

// markOwn creates the directory of a live block that is about to be written, and records an unknown
// position in it, so that the block never looks foreign. Writing the block reports any failure.
func markOwn(dir string) {
	if os.MkdirAll(dir, 0o777) == nil {
		createPosition(dir, 0)
	}
}

// isPositionRecord reports whether the named file is one that WritePosition has written.
func isPositionRecord(name string) bool { return strings.HasPrefix(name, prefix) }

// Foreign returns the blocks that someone else has put among the live blocks of the data directory
// dir. The node's own blocks have a suffix after their ULID, or a recorded position.
func Foreign(dir string) (found []string) {
	live, _ := os.ReadDir(filepath.Join(dir, "live"))
	for _, e := range live {
		if _, err := ulid.ParseStrict(e.Name()); err != nil {
			continue
		}
		block := filepath.Join(dir, "live", e.Name())
		entries, _ := os.ReadDir(block)
		var names []string
		for _, file := range entries {
			names = append(names, file.Name())
		}
		isWhole := slices.Contains(names, "meta.json") && slices.Contains(names, "index") && slices.Contains(names, "chunks")
		if isWhole && !slices.ContainsFunc(names, isPositionRecord) && !inSnapshot(dir, e.Name()) {
			found = append(found, block)
		}
	}
	return found
}
