// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
	"github.com/deucaliondb/deucalion/monitor/island/trigger"
)

// store is the local storage of island mode. Safe for concurrent use. Besides the files of its DB,
// its directory has values.json, the rule state that would have gone to the replicated key-value
// store.
type store struct {
	dir   string
	db    *localdb.DB
	cpus  *cpu.Scheduler // Scrapes take turns to commit, so that their backlog delays no rule.
	users sync.WaitGroup // Tracks open appenders and queriers.

	changes changeWatch

	openScrapes   atomic.Int64 // On a slow node, they can outlast island mode by many seconds.
	failedScrapes atomic.Int64
	evaluatedAt   atomic.Int64      // The time of the last commit of a rule group, in Unix milliseconds.
	savedValues   map[string][]byte // The content of the values file. Used only by save.

	entries  atomic.Int64 // How often the node has entered island mode with this store.
	asideDir string       // Used only by setAside.
	// hasLateScrapes is whether scrapes were still running at Island.Interrupt.
	hasLateScrapes bool

	mu     sync.Mutex // Protects the fields below.
	closed bool
	values map[string][]byte // Changes to the rule state. A nil value is a deletion.
	// owned has the newest sample of each live rule series, by owner and label hash.
	owned map[string]map[uint64]labeledSample
	// lastScrapes has the last scrape of each target, if it succeeded.
	lastScrapes map[target]lastScrape
}

// openStore opens or creates the local store.
func (i *Island) openStore() *store {
	db := localdb.Open(localdb.Options{
		Dir: i.dir(), FSM: i.opts.FSM, StartTimestamps: i.opts.StartTimestamps,
		Shortage: i.shortage, HasCaughtUp: i.opts.Cluster.HasCaughtUp, IsGrowing: func() bool { return i.active.Load() != nil },
		Failed: func(msg string, err error) { i.reportFailure(i.ctx, msg, err) }, Dropped: i.dropped, Logger: i.logger,
	})
	s := &store{
		dir: i.dir(), db: db, cpus: cpu.NewScheduler(cpu.Count),
		values: map[string][]byte{}, owned: map[string]map[uint64]labeledSample{}, lastScrapes: map[target]lastScrape{},
		changes: changeWatch{lastScrape: time.Now().UnixMilli()},
	}
	i.reportFailure(i.ctx, "Cannot read the rule state of island mode; pending alerts may start over", s.loadValues())
	return s
}

// runUpkeep maintains the local store, if there is one, until Stop.
func (i *Island) runUpkeep() {
	for ; i.ctx.Err() == nil; timeutil.Sleep(i.ctx, timeutil.Until(saveInterval)) {
		if s := i.store.Load(); s != nil && s.acquire() {
			if i.active.Load() != nil {
				i.releaseMemtable()
			}
			i.reportFailure(i.ctx, "Cannot maintain the local store of island mode, will retry", s.db.Maintain(i.ctx))
			s.release()
		}
	}
}

// loadValues reads the values of an earlier process. It must be called before the store is shared.
func (s *store) loadValues() error {
	if err := readJSON(s.valuesFile(), &s.savedValues); err != nil {
		return err
	}
	maps.Copy(s.values, s.savedValues)
	return nil
}

// readJSON decodes a file into v. It leaves v unchanged if the file does not exist.
func readJSON(file string, v any) error {
	b, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(b, v)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%s: %w", file, err)
	}
	return nil
}

// writeJSON replaces a file atomically and durably, and creates its directory if necessary.
func writeJSON(file string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if err := durable.MkdirAll(filepath.Dir(file), 0o777); err != nil {
		return err
	}
	return durable.ReplaceFile(file, b)
}

func (s *store) valuesFile() string { return filepath.Join(s.dir, "values.json") }

// clearValues discards the local rule state. It is called when the replicated state is newer.
func (s *store) clearValues() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.values)
}

// acquire keeps the store open until release is called. It returns false if the store is closed.
func (s *store) acquire() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.users.Add(1)
	}
	return !s.closed
}

func (s *store) release() { s.users.Done() }

// awaitScrapes waits until no scrape is being written, or ctx is done.
func (s *store) awaitScrapes(ctx context.Context) {
	for s.openScrapes.Load() > 0 && ctx.Err() == nil {
		timeutil.Sleep(ctx, trigger.CheckInterval)
	}
}

// drain waits for all appenders and queriers, and admits no new ones.
func (s *store) drain() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.db.MarkClosing()
	s.users.Wait()
}

func (s *store) close() error {
	s.drain()
	return s.db.Close()
}

// put records changes that would have gone to the replicated key-value store.
func (s *store) put(values map[string][]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.Copy(s.values, values)
}

// value returns the local value of key, and whether the key has been changed locally.
func (s *store) value(key string) (v []byte, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, ok = s.values[key]
	return v, ok
}

// overlay applies the local changes to keys with the given prefix to replicated.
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

// save makes the samples and the values durable. Scrapes and rules do not wait for it, because a
// slow disk must not delay alerts, so a power failure loses up to saveInterval of both. Calls must
// not overlap.
func (s *store) save() error { return errors.Join(s.db.Save(), s.saveValues()) }

// saveValues writes the values if they have changed. It does not hold s.mu while it writes.
func (s *store) saveValues() error {
	s.mu.Lock()
	values := maps.Clone(s.values)
	s.mu.Unlock()
	if maps.EqualFunc(values, s.savedValues, bytes.Equal) {
		return nil
	}
	err := writeJSON(s.valuesFile(), values)
	if err == nil {
		s.savedValues = values
	}
	return err
}

// newest returns the time of the newest sample. Held rules change their state without samples, so an
// empty store returns the time of their last evaluation, or the zero time.
func (s *store) newest() time.Time {
	_, t := s.db.Bounds()
	if t < 0 {
		t = s.evaluatedAt.Load()
	}
	if t <= 0 {
		return time.Time{}
	}
	return time.UnixMilli(t)
}
