// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"
)

// scanInterval is how often the data directory is searched for new sources. A new source must stay
// unchanged for that long, because someone may still be copying it.
const scanInterval = 10 * time.Second

// watcher notices the sources that someone puts into the data directory of a running node, as
// Prometheus's manual says to do after a backfill.
type watcher struct {
	dir       string
	sources   map[string]*sighting
	scannedAt time.Time
	// changedAt is when a source last settled. It stands in for the unknown end of a source.
	changedAt time.Time
	// No delete up to the log index lastDelete is more recent than lastDeleteAt.
	lastDelete   uint64
	lastDeleteAt time.Time
}

// sighting is what a watcher knows about a source.
type sighting struct {
	files   string          // The latest result of fingerprint.
	settled bool            // Whether the files have stopped changing.
	meta    *tsdb.BlockMeta // Nil until it is needed.
	// added and deletesAfter are the initial values for the record of the source.
	added        bool
	deletesAfter uint64
}

// newWatcher returns a watcher for which the present sources count as settled.
func newWatcher(dir string) *watcher {
	now := time.Now()
	w := &watcher{dir: dir, sources: map[string]*sighting{}, scannedAt: now, changedAt: now, lastDeleteAt: now}
	names, _ := sourceNames(dir) // The scan of the directory reports the error.
	for _, name := range names {
		w.sources[name] = &sighting{files: w.fingerprint(name), settled: true}
	}
	return w
}

// directory lists the settled sources.
func (w *watcher) directory() Directory {
	return scan(w.dir, func(name string) bool { return w.sources[name] != nil && w.sources[name].settled })
}

// remaining returns d without the deleted sources. A block that comes back is new again.
func (w *watcher) remaining(d Directory) Directory {
	rest := d.remaining(w.dir)
	if len(rest.Blocks) == len(d.Blocks) {
		return rest
	}
	for _, block := range d.Blocks {
		if _, found := slices.BinarySearch(rest.Blocks, block); !found {
			delete(w.sources, filepath.Base(block))
		}
	}
	return rest
}

// hasUnsettled reports whether a source is about to be added to the result of directory.
func (w *watcher) hasUnsettled() bool {
	for _, s := range w.sources {
		if !s.settled {
			return true
		}
	}
	return false
}

// observeDeletes must be called regularly with the log index of the latest delete.
func (w *watcher) observeDeletes(lastDelete uint64) {
	if lastDelete != w.lastDelete {
		w.lastDelete, w.lastDeleteAt = lastDelete, time.Now()
	}
}

// poll scans the directory, and returns the sources that have just settled after they were added or
// changed. It does not look for changes in imported sources.
func (w *watcher) poll(imported func(name string) bool) (settled []string, _ error) {
	w.scannedAt = time.Now()
	names, err := sourceNames(w.dir)
	if err != nil {
		return nil, err
	}
	previous := maps.Clone(w.sources)
	clear(w.sources)
	for _, name := range names {
		s := previous[name]
		if s == nil {
			w.sources[name] = w.firstSighting(name)
			continue
		}
		w.sources[name] = s
		if s.settled && imported(name) {
			continue
		}
		files := w.fingerprint(name)
		unchanged := files == s.files
		if unchanged && !s.settled {
			settled = append(settled, name)
			s.meta, w.changedAt = nil, w.scannedAt
		}
		s.files, s.settled = files, unchanged
	}
	return settled, nil
}

func (w *watcher) firstSighting(name string) *sighting {
	s := &sighting{files: w.fingerprint(name)}
	id, err := ulid.ParseStrict(name)
	if err != nil {
		return s
	}
	s.added = true
	// A block that was created after the latest delete is like a later write. Any other block, for
	// example from an old snapshot, may have missed every delete.
	if id.Timestamp().After(w.lastDeleteAt) {
		s.deletesAfter = w.lastDelete
	}
	return s
}

// fingerprint returns a string that changes whenever the files of a source do.
func (w *watcher) fingerprint(name string) string {
	parts := []string{name}
	if name == walName {
		parts = headParts
	}
	var b strings.Builder
	for _, part := range parts {
		err := walk(filepath.Join(w.dir, part), func(_ string, info fs.FileInfo) error {
			fmt.Fprintln(&b, info.Name(), info.Size(), info.Mode(), info.ModTime().UnixNano())
			return nil
		})
		fmt.Fprintln(&b, err)
	}
	return b.String()
}

// sourceNames returns the names of the entries of dir that may be sources, without examining them.
func sourceNames(dir string) (names []string, _ error) {
	entries, err := os.ReadDir(dir)
	hasHead := false
	for _, e := range entries {
		hasHead = hasHead || slices.Contains(headParts[:2], e.Name())
		if _, err := ulid.ParseStrict(e.Name()); err == nil {
			names = append(names, e.Name())
		}
	}
	if hasHead {
		names = append(names, walName)
	}
	return names, err
}
