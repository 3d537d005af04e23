// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// The parts of the Raft state that can be quarantined independently.
const (
	PartLog    = "log"
	PartStable = "stable" // The term and vote.
)

// CorruptionError is the error for a corrupt log or stable store. It wraps durable.ErrCorrupt.
type CorruptionError struct {
	Part string
	File string
	Err  error
}

// Error implements error.
func (e *CorruptionError) Error() string {
	return fmt.Sprintf("%v: %s: %v", durable.ErrCorrupt, e.File, e.Err)
}

// Unwrap returns durable.ErrCorrupt and the underlying error.
func (e *CorruptionError) Unwrap() []error { return []error{durable.ErrCorrupt, e.Err} }

// quarantine renames the files of the corrupt part. It calls lose first, because the node must stop
// voting before it forgets any entries. If prune is set, it deletes old quarantined copies.
func (o Options) quarantine(d *CorruptionError, prune bool, lose func(*CorruptionError) error) error {
	names := []string{stableFile}
	if d.Part == PartLog {
		names = []string{logName(o.Kind), endMarkerFile}
	}
	for _, name := range names {
		if err := checkReadable(filepath.Join(o.Dir, name)); err != nil {
			return fmt.Errorf("%w; cannot determine whether this error is caused by corruption: %v", err, d.Err)
		}
	}
	if err := lose(d); err != nil {
		return err
	}
	suffix := fmt.Sprintf("%s-%d", durable.CorruptSuffix, time.Now().UnixMilli())
	for _, name := range names {
		path := filepath.Join(o.Dir, name)
		err := durable.Rename(path, path+suffix)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		if prune {
			if err := pruneQuarantined(path); err != nil {
				return err
			}
		}
	}
	o.Logger.Error("Quarantined corrupt Raft state; this node will recover it from its peers and cannot vote until then",
		"file", d.File, "err", d.Err, "moved_to", filepath.Join(o.Dir, names[0])+suffix)
	return nil
}

// pruneQuarantined deletes all but the newest quarantined copies of path.
func pruneQuarantined(path string) error {
	old, err := filepath.Glob(path + durable.CorruptSuffix + "-*")
	if err != nil {
		return err
	}
	slices.Sort(old) // Sorts by time, because the timestamps have 13 digits until the year 2286.
	for _, name := range old[:max(0, len(old)-maxQuarantined)] {
		if err := os.RemoveAll(name); err != nil {
			return err
		}
	}
	return nil
}

// checkReadable reads a file, or every file in a directory, and returns any OS error. The stores
// report many problems as plain text or as a panic, which makes OS errors indistinguishable from
// corruption. A missing file is not an error.
func checkReadable(path string) error {
	return filepath.WalkDir(path, func(p string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			var f *os.File
			if f, err = os.Open(p); err == nil {
				_, err = io.Copy(io.Discard, f)
				err = errors.Join(err, f.Close())
			}
		}
		if durable.IsSystemError(err) {
			return err
		}
		return nil
	})
}
