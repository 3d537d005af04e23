// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/wlog"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/query/scheduler"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// retention is the retention time of the local store. A longer outage loses its oldest samples.
const retention = 60 * 24 * time.Hour

// store is the local storage of island mode. Safe for concurrent use. Its files are:
//
//	<dir>/samples/     a tsdb.DB
//	<dir>/values.json  the rule state that would have gone to the replicated key-value store
type store struct {
	dir   string
	db    *tsdb.DB
	meter headMeter
	refs  refSpace
	cpus  *scheduler.Scheduler // Scrapes take turns to commit, so that their backlog delays no rule.
	users sync.WaitGroup       // Tracks open appenders and queriers.

	openScrapes   atomic.Int64 // On a slow node, they can outlast island mode by many seconds.
	failedScrapes atomic.Int64
	syncedSegment int               // The last WAL segment at the previous save. Used only by save.
	savedValues   map[string][]byte // The content of the values file. Used only by save.

	mu     sync.Mutex // Protects the fields below.
	closed bool
	values map[string][]byte // Changes to the rule state. A nil value is a deletion.
	// owned has the newest sample of each live rule series, by owner and label hash.
	owned map[string]map[uint64]labeledSample
}

func openStore(dir string, startTimestamps bool, logger *slog.Logger) (*store, error) {
	s := &store{dir: dir, syncedSegment: -1, refs: newRefSpace(), values: map[string][]byte{}, owned: map[string]map[uint64]labeledSample{}}
	s.cpus = scheduler.New(scheduler.CPUs)
	b, err := os.ReadFile(s.valuesFile())
	if err == nil {
		err = json.Unmarshal(b, &s.values)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", s.valuesFile(), err)
	}
	s.savedValues = maps.Clone(s.values)
	o := tsdb.DefaultOptions()
	o.RetentionDuration = retention.Milliseconds()
	o.SeriesLifecycleCallback = &s.meter
	// The defaults take 7 MB, which a small node cannot spare.
	o.StripeSize, o.HeadChunksWriteBufferSize = 1024, 256<<10
	o.NoLockfile = true // The data directory is already locked.
	if startTimestamps {
		o.EnableSTStorage, o.FloatChunkEncoding, o.EnableHistogramSTEncoding = true, chunkenc.EncXOR2, true
	}
	// TSDB does not sync its head chunks, so a power failure can tear them. The WAL has their samples.
	if err := os.RemoveAll(filepath.Join(s.samplesDir(), "chunks_head")); err != nil {
		return nil, err
	}
	s.db, err = tsdb.Open(s.samplesDir(), logger, nil, o, nil)
	return s, err
}

func (s *store) samplesDir() string { return filepath.Join(s.dir, "samples") }
func (s *store) walDir() string     { return filepath.Join(s.samplesDir(), "wal") }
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
		cluster.Sleep(ctx, checkInterval)
	}
}

// close saves the values, waits for all appenders and queriers, and closes the store.
func (s *store) close() error {
	err := s.save()
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.users.Wait()
	return errors.Join(err, s.db.Close())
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
func (s *store) save() error { return errors.Join(s.syncWAL(), s.saveValues()) }

// syncWAL syncs the segments that were written since its last call. TSDB itself syncs a segment only
// when it is complete, and never their directory.
func (s *store) syncWAL() error {
	first, last, err := wlog.Segments(s.walDir())
	if err != nil {
		return err
	}
	for n := max(first, s.syncedSegment); n <= last; n++ {
		// A checkpoint may have replaced the segment in the meantime.
		if err := durable.SyncFile(wlog.SegmentName(s.walDir(), n)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	if last == s.syncedSegment {
		return nil
	}
	// The parents are synced here and not in openStore, where a slow disk would delay the first alert.
	for _, dir := range []string{s.walDir(), s.samplesDir(), s.dir, filepath.Dir(s.dir)} {
		if err := durable.SyncDir(dir); err != nil {
			return err
		}
	}
	s.syncedSegment = last
	return nil
}

// saveValues writes the values if they have changed. It does not hold s.mu while it writes.
func (s *store) saveValues() error {
	s.mu.Lock()
	values := maps.Clone(s.values)
	s.mu.Unlock()
	if maps.EqualFunc(values, s.savedValues, bytes.Equal) {
		return nil
	}
	b, err := json.Marshal(values)
	if err == nil {
		err = durable.ReplaceFile(s.valuesFile(), b)
	}
	if err == nil {
		s.savedValues = values
	}
	return err
}

// newest returns the time of the newest sample, or the zero time if the store is empty.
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
