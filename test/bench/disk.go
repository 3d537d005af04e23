// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/prometheus/prometheus/tsdb"
)

// Disk is the size of a directory tree.
type Disk struct {
	Allocated int64 // Allocated bytes. A file with several hard links counts once.
	Apparent  int64 // Sum of the file lengths.
}

// ReadDisk measures a directory tree. The tree may be modified concurrently.
func ReadDisk(dir string) (Disk, error) {
	var d Disk
	seen := map[uint64]bool{}
	err := filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok && !seen[st.Ino] {
			seen[st.Ino] = true
			d.Allocated += st.Blocks * 512
			d.Apparent += st.Size
		}
		return nil
	})
	return d, err
}

// BlockBytes returns the bytes per sample of the TSDB blocks in dir, including their indexes. It
// returns 0 if there are no blocks.
func BlockBytes(dir string) (float64, error) {
	metas, err := filepath.Glob(filepath.Join(dir, "*", "meta.json"))
	if err != nil {
		return 0, err
	}
	bytes, samples := int64(0), uint64(0)
	for _, name := range metas {
		text, err := os.ReadFile(name)
		if err != nil {
			return 0, err
		}
		var m tsdb.BlockMeta
		if err := json.Unmarshal(text, &m); err != nil {
			return 0, fmt.Errorf("%s: %w", name, err)
		}
		d, err := ReadDisk(filepath.Dir(name))
		if err != nil {
			return 0, err
		}
		bytes += d.Apparent
		samples += m.Stats.NumSamples
	}
	return float64(bytes) / float64(max(samples, 1)), nil
}
