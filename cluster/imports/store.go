// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	listFile     = "list"
	indexFile    = "index"
	uploadSuffix = ".upload"

	// filesKind is the name under which import files are served to other nodes; see transport.FileKind.
	filesKind = "import"
	// leaseTTL is how long an import's files are kept after another member has fetched one of them.
	// That member may still need the others, and its FSM stops if no node has them.
	leaseTTL = 10 * time.Minute
)

// store manages the files of imports on the local disk. Safe for concurrent use.
type store struct {
	dir    string
	logger *slog.Logger

	mu      sync.Mutex      // Protects checked.
	checked map[string]bool // Imports whose files this process has written and verified.
}

func newStore(dataDir string, logger *slog.Logger) *store {
	return &store{dir: filepath.Join(dataDir, "imports"), logger: logger, checked: make(map[string]bool)}
}

func (s *store) path(id string) string { return filepath.Join(s.dir, id) }

// drop deletes the files of an import that is not in the log.
func (s *store) drop(id string) {
	s.mu.Lock()
	delete(s.checked, id)
	s.mu.Unlock()
	if err := os.RemoveAll(s.path(id)); err != nil {
		s.logger.Error("Failed to remove the files of an import", "id", id, "err", err)
	}
}

// finish syncs the directory of x and marks the import as complete by writing its list file.
func (s *store) finish(x entry.Import) error {
	if err := durable.SyncDirs(s.path(x.ID)); err != nil {
		return err
	}
	if err := durable.SyncDir(s.dir); err != nil {
		return err
	}
	b, err := json.Marshal(x)
	if err != nil {
		return err
	}
	if err := durable.ReplaceFile(filepath.Join(s.path(x.ID), listFile), b); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checked[x.ID] = true
	return nil
}

// list reads the list file of an import. It fails unless the import is complete.
func (s *store) list(id string) (x entry.Import, err error) {
	b, err := os.ReadFile(filepath.Join(s.path(id), listFile))
	if err != nil {
		return x, err
	}
	if err := json.Unmarshal(b, &x); err != nil {
		return x, fmt.Errorf("import %s: %w", id, err)
	}
	return x, nil
}

// hasFiles reports whether all files of x are present and pass the checks that blocks get at
// startup; see blocks.Files.Check. Files that this process wrote are not checked again. An error
// means that the files cannot be read.
func (s *store) hasFiles(x entry.Import) (bool, error) { return s.checkFiles(x, false) }

// checkFiles is like hasFiles. With full, it also verifies the checksums of the chunk files.
func (s *store) checkFiles(x entry.Import, full bool) (bool, error) {
	s.mu.Lock()
	checked := s.checked[x.ID]
	s.mu.Unlock()
	if checked {
		return true, nil
	}
	if _, err := s.list(x.ID); err != nil {
		if durable.IsSystemError(err) {
			return false, err
		}
		return false, nil
	}
	for _, b := range x.Blocks {
		err := b.Check(s.path(x.ID), full, nil)
		if durable.IsSystemError(err) {
			return false, err
		}
		if err != nil {
			s.logger.Error("A file of an import is corrupt, so it is not used", "id", x.ID, "err", err)
			return false, nil
		}
	}
	return true, nil
}

// files returns the transport.FileKind that serves complete imports to other nodes.
func (s *store) files() transport.FileKind {
	return transport.FileKind{Keep: leaseTTL, Open: func(id string) (set transport.FileSet, err error) {
		if err := (entry.Import{ID: id}).Check(); err != nil {
			return set, errors.Join(err, os.ErrNotExist)
		}
		x, err := s.list(id)
		if err != nil {
			return set, err
		}
		set = transport.FileSet{Dir: s.path(id), Files: map[string]blocks.File{}, Release: func() error { return nil }}
		set.AddBlocks("", x.Blocks)
		return set, nil
	}}
}

// Offline implements fsm.ImportFiles for a stopped node, which cannot fetch files from peers.
type Offline struct {
	store   *store
	missing func(index uint64)
}

// OpenOffline returns an Offline for a data directory. An import whose files are missing is
// skipped, and missing is called with its log index.
func OpenOffline(dataDir string, logger *slog.Logger, missing func(index uint64)) *Offline {
	return &Offline{newStore(dataDir, logger), missing}
}

// Ensure implements fsm.ImportFiles. It returns fsm.ErrSkipImport if the files are missing or
// corrupt. It verifies the chunks too, because no peer can repair them later.
func (o *Offline) Ensure(_ context.Context, index uint64, x entry.Import) (string, error) {
	present, err := o.store.checkFiles(x, true)
	if err != nil || present {
		return o.store.path(x.ID), err
	}
	o.missing(index)
	return "", fsm.ErrSkipImport
}
