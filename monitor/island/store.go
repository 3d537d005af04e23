// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// keepTime bounds how old the samples of an island get. An outage that is longer loses its beginning.
const keepTime = 60 * 24 * time.Hour

// store is what an island keeps on its disk. Goroutine-safe.
//
//	<dir>/samples/    a tsdb.DB
//	<dir>/values.json  what its rules would have put into the replicated state
type store struct {
	dir   string
	db    *tsdb.DB
	users sync.WaitGroup // appenders and queriers

	mu     sync.Mutex // protects the following
	closed bool
	values map[string][]byte // nil: removed
	dirty  bool              // the file says something older
	asked  map[string]bool   // see first
}

func openStore(dir string, starts bool, logger *slog.Logger) (*store, error) {
	s := &store{dir: dir, values: map[string][]byte{}, asked: map[string]bool{}}
	b, err := os.ReadFile(s.valuesFile())
	if err == nil {
		err = json.Unmarshal(b, &s.values)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", s.valuesFile(), err)
	}
	o := tsdb.DefaultOptions()
	o.RetentionDuration = keepTime.Milliseconds()
	o.NoLockfile = true // the data directory has one
	if starts {
		o.EnableSTStorage, o.FloatChunkEncoding, o.EnableHistogramSTEncoding = true, chunkenc.EncXOR2, true
	}
	s.db, err = tsdb.Open(filepath.Join(dir, "samples"), logger, nil, o, nil)
	return s, err
}

func (s *store) valuesFile() string { return filepath.Join(s.dir, "values.json") }

// forget drops the values: the replicated state knows more.
func (s *store) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dirty = s.dirty || len(s.values) > 0
	clear(s.values)
}

// enter keeps the store open until leave is called, unless it is closed.
func (s *store) enter() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.users.Add(1)
	}
	return !s.closed
}

func (s *store) leave() { s.users.Done() }

// close waits for appenders and queriers.
func (s *store) close() error {
	err := s.save()
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.users.Wait()
	return errors.Join(err, s.db.Close())
}

// put takes what a claim would have put into the replicated state.
func (s *store) put(values map[string][]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.Copy(s.values, values)
	s.dirty = s.dirty || len(values) > 0
}

// first tells whether this is the first call for an owner of series.
func (s *store) first(owner string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	again := s.asked[owner]
	s.asked[owner] = true
	return !again
}

// value is what the rules of this island have put under key.
func (s *store) value(key string) (v []byte, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, ok = s.values[key]
	return v, ok
}

// overlay writes those below prefix into replicated.
func (s *store) overlay(replicated map[string][]byte, prefix string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, v := range s.values {
		switch {
		case !strings.HasPrefix(key, prefix):
		case v == nil:
			delete(replicated, key)
		default:
			replicated[key] = v
		}
	}
}

// save writes the values, if they are new. A crash loses a second of them: the rules then evaluate the same times again.
func (s *store) save() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.dirty {
		return nil
	}
	b, err := json.Marshal(s.values)
	if err == nil {
		err = durable.ReplaceFile(s.valuesFile(), b)
	}
	s.dirty = err != nil
	return err
}

// newest is the time of the newest sample, zero if there is none.
func (s *store) newest() time.Time {
	t := s.db.Head().MaxTime()
	for _, b := range s.db.Blocks() {
		t = max(t, b.MaxTime()-1)
	}
	if t < 0 {
		return time.Time{}
	}
	return time.UnixMilli(t)
}
