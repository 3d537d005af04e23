// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package discovery

import (
	"cmp"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"
)

// settleTime is how long events are collected, because writing a file causes several.
const settleTime = 50 * time.Millisecond

// watchers shares a watcher among the readers of the same directories, so that the cost of an event
// does not grow with the number of jobs. The zero value is ready to use. Safe for concurrent use.
type watchers struct {
	mu    sync.Mutex // Protects byKey, and the subscribers of each watcher.
	byKey map[string]*watcher
}

type watcher struct {
	*fsnotify.Watcher
	key         string
	dirs        []string
	subscribers map[chan<- struct{}]bool
}

// subscribe returns a watcher that signals changed after any change in the directories of patterns,
// once renew has been called. The name in an event says nothing, because the files may be symbolic
// links, as in a Kubernetes ConfigMap.
func (ws *watchers) subscribe(patterns []string, changed chan<- struct{}, logger *slog.Logger) (*watcher, error) {
	var dirs []string
	for _, pattern := range patterns {
		dir, _ := filepath.Split(pattern)
		dirs = append(dirs, cmp.Or(dir, "."))
	}
	slices.Sort(dirs)
	dirs = slices.Compact(dirs)
	key := strings.Join(dirs, "\x00")

	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.byKey == nil {
		ws.byKey = map[string]*watcher{}
	}
	w := ws.byKey[key]
	if w == nil {
		events, err := fsnotify.NewWatcher()
		if err != nil {
			return nil, err
		}
		w = &watcher{Watcher: events, key: key, dirs: dirs, subscribers: map[chan<- struct{}]bool{}}
		ws.byKey[key] = w
		go ws.forward(w, logger)
	}
	w.subscribers[changed] = true
	return w, nil
}

func (ws *watchers) unsubscribe(w *watcher, changed chan<- struct{}) {
	ws.mu.Lock()
	delete(w.subscribers, changed)
	unused := len(w.subscribers) == 0
	if unused {
		delete(ws.byKey, w.key)
	}
	ws.mu.Unlock()
	if unused {
		_ = w.Close() // The descriptor is released even on error.
	}
}

// forward passes the events of w to its subscribers, until w is closed.
func (ws *watchers) forward(w *watcher, logger *slog.Logger) {
	var settled <-chan time.Time
	for {
		changed := false
		select {
		case event, open := <-w.Events:
			if !open {
				return
			}
			changed = event.Op != fsnotify.Chmod
		case err, open := <-w.Errors:
			if !open {
				return
			}
			logger.Error("Error watching file", "err", err)
			changed = true // Events may have been lost.
		case <-settled:
			settled = nil
			ws.mu.Lock()
			for subscriber := range w.subscribers {
				signal(subscriber)
			}
			ws.mu.Unlock()
		}
		if changed && settled == nil {
			settled = time.After(settleTime)
		}
	}
}

// renew watches the directories, which may have been created or replaced since the last call.
func (w *watcher) renew(logger *slog.Logger) {
	for _, dir := range w.dirs {
		if err := w.Add(dir); err != nil {
			logger.Error("Error adding file watch", "path", dir, "err", err)
		}
	}
}
