// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package discovery

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/discovery/file"
	"github.com/prometheus/prometheus/discovery/targetgroup"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// fileReader serves an entry of file_sd_configs. Prometheus's discoverer decodes all its files for
// each event in their directories, and cannot be made to wait before it does.
// TestFilesMatchPrometheus compares the results of the two.
type fileReader struct {
	mechanism *Mechanism
	cfg       *file.SDConfig
	logger    *slog.Logger
	metrics   *fileMetrics
	worker    *worker
	known     map[string]fileState // By path.
}

// fileState describes a file as it was last read.
type fileState struct {
	hash uint64 // Of the content, because a file can change and keep its size and its timestamp.
	err  error  // Why the content is invalid.

	// These two describe the last valid content, whose targets stay in effect.
	groups   int
	modified time.Time
}

var fileBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

func newFileReader(m *Mechanism, cfg *file.SDConfig, logger *slog.Logger) *fileReader {
	return &fileReader{mechanism: m, cfg: cfg, logger: logger, metrics: m.manager.fileMetrics, worker: m.worker}
}

// run scans the files after changes and once per refresh interval, until ctx is done.
func (r *fileReader) run(ctx context.Context) {
	defer r.metrics.files.Delete(r)
	changed := make(chan struct{}, 1)
	watchers := &r.mechanism.manager.watchers
	w, err := watchers.subscribe(r.cfg.Files, changed, r.logger)
	if err != nil {
		r.metrics.watcherErrors.Inc()
		r.logger.Error("Error adding file watcher; the files are only read once per refresh_interval", "err", err)
	} else {
		defer watchers.unsubscribe(w, changed)
	}
	refresh := time.Tick(time.Duration(r.cfg.RefreshInterval))
	for ctx.Err() == nil {
		r.worker.resume(ctx)
		if w != nil {
			w.renew(r.logger)
		}
		r.scan(ctx)
		r.worker.pause()
		select {
		case <-ctx.Done():
		case <-changed:
		case <-refresh:
		}
	}
}

// scan records the changes of all files as one update, so that a renamed file keeps its targets.
func (r *fileReader) scan(ctx context.Context) {
	start, next, anyValid := time.Now(), map[string]fileState{}, false
	var update []*targetgroup.Group
	var failed failure
	for _, path := range r.paths() {
		if ctx.Err() != nil {
			return
		}
		state := r.known[path]
		groups, err := r.read(ctx, path, &state)
		if err != nil {
			r.metrics.readErrors.Inc()
			r.logger.Error("Error reading file", "path", path, "err", err)
			failed = failure{text: path + ": " + err.Error()}
		}
		next[path], update, anyValid = state, append(update, groups...), anyValid || err == nil
	}
	for path, old := range r.known {
		for i := next[path].groups; i < old.groups; i++ {
			update = append(update, &targetgroup.Group{Source: sourceOf(path, i)})
		}
	}
	r.known = next
	r.metrics.files.Store(r, next)
	r.metrics.scanDuration.Observe(time.Since(start).Seconds())
	if anyValid || len(update) > 0 { // A file that has never been read is not an empty result.
		r.mechanism.Record(update)
	}
	r.mechanism.setFailure(failed)
}

func (r *fileReader) paths() (paths []string) {
	for _, pattern := range r.cfg.Files {
		matches, err := filepath.Glob(pattern)
		if err != nil {
			r.logger.Error("Error expanding glob", "glob", pattern, "err", err)
		}
		paths = append(paths, matches...)
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// read updates state, and returns the groups of the file if its content has changed.
func (r *fileReader) read(ctx context.Context, path string, state *fileState) (groups []*targetgroup.Group, _ error) {
	r.worker.resume(ctx)
	defer r.worker.pause()
	content := fileBuffers.Get().(*bytes.Buffer)
	defer fileBuffers.Put(content)
	modified, err := readInto(content, path)
	if err != nil {
		return nil, err
	}
	hash := xxhash.Sum64(content.Bytes())
	if hash != state.hash {
		r.worker.resume(ctx) // A slow read has lost the turn.
		state.hash = hash
		groups, state.err = decodeGroups(path, content.Bytes())
		if state.err == nil {
			state.groups = len(groups)
		}
	}
	if state.err == nil {
		state.modified = modified
	}
	return groups, state.err
}

func readInto(content *bytes.Buffer, path string) (modified time.Time, _ error) {
	f, err := os.Open(path)
	if err != nil {
		return time.Time{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return time.Time{}, err
	}
	content.Reset()
	content.Grow(int(info.Size()) + bytes.MinRead)
	_, err = content.ReadFrom(f)
	return info.ModTime(), err
}

func decodeGroups(path string, content []byte) (groups []*targetgroup.Group, _ error) {
	if err := textfile.UnmarshalByExtension(path, content, &groups); err != nil {
		return nil, textfile.ExplainYAML(content, err)
	}
	if slices.Contains(groups, nil) {
		return nil, errors.New("a target group is null")
	}
	for i, g := range groups {
		if g.Labels == nil {
			g.Labels = model.LabelSet{}
		}
		g.Source, g.Labels["__meta_filepath"] = sourceOf(path, i), model.LabelValue(path)
	}
	return groups, nil
}

func sourceOf(path string, position int) string { return path + ":" + strconv.Itoa(position) }
