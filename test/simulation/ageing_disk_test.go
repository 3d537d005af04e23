// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
)

// The disk size follows docs/how-to/size.md. The guide's fixed 2 GB for the Raft log and
// --storage.min-free are scaled down, because they would hide everything else.
const (
	// ageingBytesPerSample includes the index, which is large because most series last one day.
	ageingBytesPerSample = 14
	ageingSampleBytes    = ageingBytesPerSample * (ageingLocalDays*samplesPerDay + largeImportSamples)
	ageingCompaction     = ageingSampleBytes / 10
	ageingLogBytes       = 1536 << 10
	ageingActivityFile   = 512 << 10 // work.active has a fixed size.
	ageingMinFree        = 512 << 10
	ageingDiskBytes      = ageingSampleBytes + ageingCompaction + ageingLogBytes + ageingActivityFile + ageingMinFree + cacheBytes
)

// smallDisk is a disk of ageingDiskBytes that holds one data directory.
type smallDisk struct {
	dir string

	mu         sync.Mutex // protects the fields below
	last, peak diskUsage
	// blocks caches the files of each block directory. Blocks are immutable, and listing them for
	// every measurement would take a third of the test's time.
	blocks map[string][]diskFile
}

type diskUsage struct {
	bytes, files int64
	byFolder     map[string]int64 // bytes by top-level folder
}

// space implements cluster.Hooks.Room.
func (d *smallDisk) space(dir string) (free, total int64, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	// A node asks for the log's directory right after the data directory, so one walk serves both.
	if filepath.Base(dir) != "raft" {
		d.last, err = d.measure()
	}
	if d.last.bytes > d.peak.bytes {
		d.peak = d.last
	}
	return max(ageingDiskBytes-d.last.bytes, 0), ageingDiskBytes, err
}

func (d *smallDisk) usage() (last, peak diskUsage) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.last, d.peak
}

// check returns an error if the free space has ever been below --storage.min-free. The node rejects
// writes then, even if the load happens to send none.
func (d *smallDisk) check() error {
	_, peak := d.usage()
	if ageingDiskBytes-peak.bytes < ageingMinFree {
		return fmt.Errorf("the disk was low, with %d of %d bytes used: %v", peak.bytes, ageingDiskBytes, peak.byFolder)
	}
	return nil
}

// diskFile is a link to a file. Its size omits holes, and is not rounded up to whole pages, because
// that would dominate files as small as these.
type diskFile struct {
	path  string
	inode uint64
	size  int64
}

// measure adds up the files of the data directory. Hard links count once.
func (d *smallDisk) measure() (diskUsage, error) {
	blocks := make(map[string][]diskFile, len(d.blocks))
	files, err := d.list(make([]diskFile, 0, d.last.files), d.dir, blocks)
	d.blocks = blocks
	u := diskUsage{files: int64(len(files)), byFolder: map[string]int64{}}
	seen := make(map[uint64]bool, len(files))
	for _, f := range files {
		if !seen[f.inode] {
			seen[f.inode] = true
			folder, _, _ := strings.Cut(f.path[len(d.dir)+1:], "/")
			u.bytes += f.size
			u.byFolder[folder] += f.size
		}
	}
	return u, err
}

// list appends the files below dir to files, and adds the complete blocks among them to blocks.
func (d *smallDisk) list(files []diskFile, dir string, blocks map[string][]diskFile) ([]diskFile, error) {
	if known := d.blocks[dir]; known != nil {
		blocks[dir] = known
		return append(files, known...), nil
	}
	first, blockParts := len(files), 0
	entries, err := os.ReadDir(dir)
	if err != nil {
		return files, err
	}
	for _, e := range entries {
		path := dir + "/" + e.Name()
		var stat syscall.Stat_t
		if e.IsDir() {
			files, err = d.list(files, path, blocks)
		} else if err = syscall.Lstat(path, &stat); err == nil {
			files = append(files, diskFile{path, stat.Ino, min(stat.Size, 512*stat.Blocks)})
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // The node deletes files meanwhile.
			return files, err
		}
		if slices.Contains(blockEntries, e.Name()) {
			blockParts++
		}
	}
	if blockParts == len(blockEntries) {
		blocks[dir] = slices.Clone(files[first:])
	}
	return files, nil
}

// blockEntries are the directory entries of a complete block.
var blockEntries = []string{"chunks", "index", "meta.json"}
