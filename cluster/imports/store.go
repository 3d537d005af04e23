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

	"github.com/deucaliondb/deucalion/cluster/files"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	listFile     = "list"
	indexFile    = "index"
	uploadSuffix = ".upload"

	// kind is how other nodes find the files, see files.Kind.
	kind = "import"
	// fetchedKeep is how long they stay after another member has fetched one of them, which may want the next: the state machine of
	// a member that finds them nowhere stops.
	fetchedKeep = 10 * time.Minute
)

// store has the files of imports on this node. Goroutine-safe.
type store struct {
	dir    string
	logger *slog.Logger

	mu      sync.Mutex      // protects the following
	checked map[string]bool // imports whose files this process has put here
}

func newStore(dataDir string, logger *slog.Logger) *store {
	return &store{dir: filepath.Join(dataDir, "imports"), logger: logger, checked: make(map[string]bool)}
}

func (s *store) path(id string) string { return filepath.Join(s.dir, id) }

// drop removes the files of an import that is not in the log.
func (s *store) drop(id string) {
	s.mu.Lock()
	delete(s.checked, id)
	s.mu.Unlock()
	if err := os.RemoveAll(s.path(id)); err != nil {
		s.logger.Error("Cannot remove the files of an import", "id", id, "err", err)
	}
}

// finish says that all files of x are in its directory, and syncs their names.
func (s *store) finish(x entry.Import) error {
	if err := durable.SyncTree(s.path(x.ID)); err != nil {
		return err
	}
	b, err := json.Marshal(x)
	if err != nil {
		return err
	}
	if err := durable.ReplaceFile(filepath.Join(s.path(x.ID), listFile), b); err != nil {
		return err
	}
	if err := durable.SyncDir(s.dir); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checked[x.ID] = true
	return nil
}

// list returns the import whose files are all here.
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

// here tells whether all files of x are here, as far as they are checked at a restart too: see blocks.Files.Check.
// What this process has put here itself it has checked already. The error says that they cannot be read.
func (s *store) here(x entry.Import) (bool, error) {
	s.mu.Lock()
	checked := s.checked[x.ID]
	s.mu.Unlock()
	if checked {
		return true, nil
	}
	if _, err := s.list(x.ID); err != nil {
		if durable.Refused(err) {
			return false, err
		}
		return false, nil
	}
	for _, b := range x.Blocks {
		err := b.Check(s.path(x.ID), false, nil)
		if durable.Refused(err) {
			return false, err
		}
		if err != nil {
			s.logger.Error("A file of an import is damaged, fetching it again", "id", x.ID, "err", err)
			return false, nil
		}
	}
	return true, nil
}

// files serves those that are all here to other nodes.
func (s *store) files() files.Kind {
	return files.Kind{Keep: fetchedKeep, Open: func(id string) (set files.Set, err error) {
		if err := (entry.Import{ID: id}).Check(); err != nil {
			return set, errors.Join(err, os.ErrNotExist)
		}
		x, err := s.list(id)
		if err != nil {
			return set, err
		}
		set = files.Set{Dir: s.path(id), Sizes: make(map[string]int64), Release: func() error { return nil }}
		set.AddBlocks("", x.Blocks)
		return set, nil
	}}
}

// Offline are the files of a node that does not run and has nobody to ask. It implements fsm.ImportFiles.
type Offline struct {
	store   *store
	missing func(index uint64)
}

// OpenOffline looks below a data directory. missing is told the log index of each import whose files are not here; it is left out.
func OpenOffline(dataDir string, logger *slog.Logger, missing func(index uint64)) *Offline {
	return &Offline{newStore(dataDir, logger), missing}
}

func (o *Offline) Ensure(_ context.Context, index uint64, x entry.Import) (string, error) {
	if here, err := o.store.here(x); err != nil || here {
		return o.store.path(x.ID), err
	}
	o.missing(index)
	return "", fsm.ErrLeaveOut
}
