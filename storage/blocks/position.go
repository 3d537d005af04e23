// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

// The code in position*.go records the log position of a live block (Files.Pos) in its directory. A
// file copy of a running node may lack all manifests, and a recovery needs the position to tell
// which deletes came after the block's samples. The record also tells the node's own blocks from
// those that someone else has put beside them.

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

const prefix = "position-"

// WritePosition records pos in the name of an empty file, which needs no disk space and cannot be
// torn. A failure only leaves the position unknown, as in the blocks of 0.5.0 and earlier.
func WritePosition(dir string, pos uint64) {
	if pos > 0 {
		createPosition(dir, pos)
	}
}

func createPosition(dir string, pos uint64) {
	_ = os.WriteFile(filepath.Join(dir, prefix+strconv.FormatUint(pos, 10)), nil, 0o666)
}

// ReadPosition returns the position of the block in dir, or 0 if it is unknown.
func ReadPosition(dir string) (pos uint64) {
	es, _ := os.ReadDir(dir)
	for _, e := range es {
		digits, found := strings.CutPrefix(e.Name(), prefix)
		n, err := strconv.ParseUint(digits, 10, 64)
		if found && err == nil {
			pos = max(pos, n)
		}
	}
	return pos
}
