// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usersnapshot

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// ledgerFile is outside the directory of the snapshots, because scripts empty that directory.
const ledgerFile = "snapshots-made"

// ledger records the copies that this node has created, until the cluster knows that they are gone.
// A name without a directory thus proves that someone has removed the copy. It is safe for
// concurrent use.
type ledger struct {
	path string

	writeMu sync.Mutex // Held while the file is written.
	mu      sync.Mutex // Protects names. The apply goroutine takes it, so it is never held during I/O.
	names   []string   // Oldest first. The slice is replaced, and never modified.
}

// openLedger reads the ledger in the data directory dir.
func openLedger(dir string) (*ledger, error) {
	l := &ledger{path: filepath.Join(dir, ledgerFile)}
	b, err := os.ReadFile(l.path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	l.names = slices.DeleteFunc(strings.Fields(string(b)), func(name string) bool { return !ValidName(name) })
	return l, nil
}

// list returns the names, oldest first. The caller must not modify them.
func (l *ledger) list() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.names
}

func (l *ledger) has(name string) bool { return slices.Contains(l.list(), name) }

// add durably records a name.
func (l *ledger) add(name string) error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	if l.has(name) {
		return nil
	}
	return l.replace(append(slices.Clone(l.list()), name))
}

// remove durably removes names.
func (l *ledger) remove(names []string) error {
	if len(names) == 0 {
		return nil
	}
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	return l.replace(slices.DeleteFunc(slices.Clone(l.list()), func(name string) bool { return slices.Contains(names, name) }))
}

// replace writes the file. writeMu must be held.
func (l *ledger) replace(names []string) error {
	if err := durable.ReplaceFile(l.path, []byte(strings.Join(names, "\n")+"\n")); err != nil {
		return fmt.Errorf("write the list of this node's snapshots: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.names = names
	return nil
}
