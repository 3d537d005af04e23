// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fileutil

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
)

const journalPrefix = "deucalion-journal-"

// Journal records the finished units of a command, so that its next run can skip them. It is only an
// optimization, so its failures are logged instead of returned.
type Journal[T any] struct {
	file    *os.File // Nil after a failure.
	entries map[string]T
	logger  *slog.Logger
}

// OpenJournal opens or creates the journal of a task in parent, which has the same meaning as in NewWorkDir.
func OpenJournal[T any](parent, task string, logger *slog.Logger) *Journal[T] {
	j := &Journal[T]{entries: map[string]T{}, logger: logger}
	sum := sha256.Sum256([]byte(task))
	name := filepath.Join(orDefault(parent), fmt.Sprintf("%s%x", journalPrefix, sum[:16]))
	j.check(j.load(name))
	return j
}

func (j *Journal[T]) load(name string) (err error) {
	// The name is predictable, and the directory may be shared with other users.
	j.file, err = os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_APPEND|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	info, err := j.file.Stat()
	if err != nil {
		return err
	}
	if !isOwn(info) || !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a file of this user", name)
	}
	text, err := io.ReadAll(j.file)
	for line := range bytes.Lines(text) {
		var entries map[string]T
		if json.Unmarshal(line, &entries) != nil { // A crash has torn the line.
			continue
		}
		for unit, value := range entries {
			j.entries[unit] = value
		}
	}
	return err
}

// Get returns what an earlier run has recorded for a unit.
func (j *Journal[T]) Get(unit string) (value T, ok bool) {
	value, ok = j.entries[unit]
	return value, ok
}

// Add records finished units.
func (j *Journal[T]) Add(units map[string]T) {
	if j.file == nil || len(units) == 0 {
		return
	}
	text, err := json.Marshal(units)
	if err == nil {
		_, err = j.file.Write(append([]byte("\n"), text...))
	}
	if err == nil {
		err = j.file.Sync()
	}
	j.check(err)
}

// Close closes the journal. It removes the file if the task is finished, or if the file is empty.
func (j *Journal[T]) Close(finished bool) {
	if j.file == nil {
		return
	}
	info, err := j.file.Stat()
	if err == nil && (finished || info.Size() == 0) {
		err = os.Remove(j.file.Name())
	}
	if err = errors.Join(err, j.file.Close()); err != nil && !errors.Is(err, os.ErrNotExist) {
		j.logger.Warn("Failed to close the journal of the command", "err", err)
	}
}

func (j *Journal[T]) check(err error) {
	if err == nil {
		return
	}
	j.logger.Warn("Cannot record the progress of the command, so an interruption may repeat more work", "err", err)
	if j.file != nil {
		_ = j.file.Close() // The first error has been logged.
		j.file = nil
	}
}
