// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
)

// checkpoint is the path of a file with what an unfinished command has done, or "" if the user has no
// cache directory. Errors are ignored, because the file only saves work.
type checkpoint[T any] string

// newCheckpoint returns the checkpoint that all runs of a command with the same inputs share.
func newCheckpoint[T any](command string, inputs ...any) checkpoint[T] {
	dir, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	id := sha256.Sum256(fmt.Appendln(nil, inputs...))
	return checkpoint[T](filepath.Join(dir, "deucalion", fmt.Sprintf("%s-%x", command, id[:16])))
}

// load returns the zero value if the file is missing or incomplete.
func (c checkpoint[T]) load() (done T) {
	text, _ := os.ReadFile(string(c))
	_ = json.Unmarshal(text, &done)
	return done
}

func (c checkpoint[T]) save(done T) {
	text, err := json.Marshal(done)
	if err != nil || c == "" {
		return
	}
	_ = os.MkdirAll(filepath.Dir(string(c)), 0o700)
	if os.WriteFile(string(c)+".tmp", text, 0o600) == nil {
		_ = os.Rename(string(c)+".tmp", string(c))
	}
}

func (c checkpoint[T]) remove() { _ = os.Remove(string(c)) }
