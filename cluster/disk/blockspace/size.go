// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockspace

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// SizeFile is the file in the data directory that holds the largest size of its volume.
const SizeFile = "volume-size"

// growthDivisor sets the growth that is ignored, because the size of some file systems varies with
// every write.
const growthDivisor = 100

// LargestSize remembers the largest size that the volume of a data directory has had. ZFS reports the
// size of a dataset as its used space plus the free space of the pool, so a limit that followed the
// size downward would let another program's files delete history. Safe for concurrent use.
type LargestSize struct {
	path string

	mu      sync.Mutex // Protects the fields below.
	largest sizeRecord
	saved   sizeRecord
}

// sizeRecord is the content of SizeFile.
type sizeRecord struct {
	// Directory changes when the data directory is copied to another volume, whose own size then
	// applies.
	Directory string `json:"directory"`
	Bytes     int64  `json:"bytes"`
}

// LoadLargestSize reads the record in the data directory dir. The result is usable even with an error,
// and then starts from the current size.
func LoadLargestSize(dir string) (*LargestSize, error) {
	s := &LargestSize{path: filepath.Join(dir, SizeFile)}
	var err error
	s.largest.Directory, err = identify(dir)
	if err != nil {
		return s, err
	}
	line, err := durable.ReadLine(s.path)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(line, &s.saved)
	}
	if err == nil && s.saved.Directory == s.largest.Directory {
		s.largest = s.saved
	}
	return s, err
}

// identify returns the file system ID and the inode of dir. The device number would not do, because
// that of a ZFS dataset changes with a reboot.
func identify(dir string) (string, error) {
	var volume syscall.Statfs_t
	var file syscall.Stat_t
	if err := errors.Join(syscall.Statfs(dir, &volume), syscall.Stat(dir, &file)); err != nil {
		return "", fmt.Errorf("identify %s: %w", dir, err)
	}
	return fmt.Sprintf("%x %x", volume.Fsid, file.Ino), nil
}

// Observe takes the current size of the volume, or 0 if it is unknown, and returns the largest one.
func (s *LargestSize) Observe(current int64) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if current-s.largest.Bytes > s.largest.Bytes/growthDivisor {
		s.largest.Bytes = current
	}
	return s.largest.Bytes
}

// Save writes the largest size to the data directory if it has changed. Calls must not overlap.
func (s *LargestSize) Save() error {
	s.mu.Lock()
	record, unchanged := s.largest, s.largest == s.saved
	s.mu.Unlock()
	if unchanged {
		return nil
	}
	line, err := json.Marshal(record)
	if err != nil {
		return err
	}
	if err := durable.ReplaceLine(s.path, line); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.saved = record
	return nil
}
