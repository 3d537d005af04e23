// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package changes tells the result cache which samples have changed, on a node or in its bucket.
package changes

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockdedup"
)

// Source implements query.CacheSource. Local storage records its own changes. Those of the bucket
// are found by comparing the catalog with the one that was last seen.
type Source struct {
	fsm     *fsm.FSM
	journal *storage.Journal
	catalog *bucket.CatalogReader
	// readsBucket is false if blocks in the bucket cause a warning or an error instead.
	readsBucket bool
	// otherSources reports whether queries of a range depend on more than the replicated samples.
	otherSources func(mint, maxt int64) bool

	mu       sync.Mutex // Guards the fields below.
	outdated <-chan struct{}
	bucket   bool
	facts    map[factKey]storage.ChangeRange
	unknown  bool
	// newest is the end of the newest block or gap, and visibleTo the time up to which queries have
	// read the bucket so far.
	newest, visibleTo int64
	// replicas covers the blocks of HA replicas, or is nil.
	replicas *storage.ChangeRange
}

// New returns the changes of the samples in f and its bucket. The other arguments set the fields of
// the same names.
func New(f *fsm.FSM, readsBucket bool, otherSources func(mint, maxt int64) bool) *Source {
	return &Source{fsm: f, journal: f.Storage().Changes(), catalog: bucket.NewCatalogReader(f), readsBucket: readsBucket, otherSources: otherSources}
}

// Version implements query.CacheSource.
func (s *Source) Version() uint64 {
	s.followCatalog()
	return s.journal.Version()
}

// Since implements query.CacheSource.
func (s *Source) Since(version uint64) []storage.ChangeRange {
	deduplicated := s.followCatalog()
	changed := s.journal.Since(version)
	for i, r := range changed {
		if deduplicated != nil && electionsAround(r).Overlaps(*deduplicated) {
			changed[i] = electionsAround(r)
		}
	}
	return changed
}

// electionsAround returns the range in which a change can alter the election of an HA replica.
func electionsAround(r storage.ChangeRange) storage.ChangeRange {
	from, to := blockdedup.Widen(0, 0)
	reach := to - from
	return storage.ChangeRange{From: max(r.From, math.MinInt64+reach) - reach, To: min(r.To, math.MaxInt64-reach) + reach}
}

// Untracked implements query.CacheSource.
func (s *Source) Untracked(ctx context.Context, h *promstorage.SelectHints, ms []*labels.Matcher) bool {
	return s.otherSources(h.Start, h.End) || s.fsm.ShowsHeldSamples(ctx, h, ms)
}

// followCatalog records the changes of the bucket since the last call. It returns s.replicas.
func (s *Source) followCatalog() *storage.ChangeRange {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-s.outdated:
		s.compareCatalog()
	default:
		if s.outdated == nil || s.bucket != s.fsm.Settings().Bucket {
			s.compareCatalog()
		}
	}
	// A block with recent samples comes into view as time passes.
	visibleTo := time.Now().Add(-store.MinBlockAge).UnixMilli()
	from := min(s.visibleTo, visibleTo)
	if s.newest >= from {
		s.record(storage.ChangeRange{From: from, To: max(s.visibleTo, visibleTo)})
	}
	s.visibleTo = visibleTo
	if s.unknown {
		s.record(storage.AllTimes)
	}
	return s.replicas
}

func (s *Source) record(r storage.ChangeRange) {
	if !s.readsBucket {
		r = storage.AllTimes
	}
	s.journal.Record(r)
}

func (s *Source) compareCatalog() {
	s.outdated, s.bucket = s.fsm.Changed(kv.History.Prefix()), s.fsm.Settings().Bucket
	c, err := s.catalog.Get()
	s.unknown = err != nil || s.bucket && !c.Listed && len(c.Blocks) == 0
	facts := catalogFacts(c)
	facts[factKey{kind: settingsFact, state: fmt.Sprint(s.bucket, s.unknown)}] = storage.AllTimes
	for _, pair := range [][2]map[factKey]storage.ChangeRange{{facts, s.facts}, {s.facts, facts}} {
		for fact, r := range pair[0] {
			_, unchanged := pair[1][fact]
			if !unchanged {
				s.record(r)
			}
		}
	}
	s.facts, s.newest, s.replicas = facts, math.MinInt64, nil
	for _, g := range c.Gaps {
		s.newest = max(s.newest, g.To)
	}
	for _, b := range c.Blocks { // They are sorted by time.
		end := b.MaxTime
		if b.Replica != "" {
			s.replicas, end = cmp.Or(s.replicas, &storage.ChangeRange{From: b.MinTime}), end+blockdedup.Lookback
			s.replicas.To = max(s.replicas.To, end)
		}
		s.newest = max(s.newest, end)
	}
}

// factKey identifies something that queries depend on. A change removes one key and adds another.
type factKey struct {
	kind  factKind
	index uint64 // The log index of a delete.
	state string // The encoded values of the other kinds.
}

type factKind int

const (
	settingsFact factKind = iota
	coverageFact
	inheritedMaskFact
	deleteFact
	blockFact
)

// catalogFacts describes everything in a catalog that queries depend on, with the time range that it
// affects. The cause of a warning affects all times, because it may lie between the steps of a query.
func catalogFacts(c bucket.Catalog) map[factKey]storage.ChangeRange {
	facts := map[factKey]storage.ChangeRange{{kind: coverageFact, state: fmt.Sprint(c.First, c.Gaps, c.Review)}: storage.AllTimes}
	for _, m := range c.InheritedMasks {
		facts[factKey{kind: inheritedMaskFact, index: m.Index, state: fmt.Sprint(m.Record)}] = storage.AllTimes
	}
	addDelete := func(x fsm.Change) {
		if len(x.Selectors) > 0 {
			facts[factKey{kind: deleteFact, index: x.Index}] = storage.ChangeRange{From: x.Mint, To: x.Maxt}
		}
	}
	for _, m := range c.Masks {
		addDelete(m.Change)
	}
	for _, x := range c.Changes {
		addDelete(x)
	}
	for _, b := range c.Blocks {
		r := storage.ChangeRange{From: b.MinTime, To: b.MaxTime - 1}
		switch {
		case !b.Readable(), slices.ContainsFunc(c.InheritedMasks, b.Inherits):
			r = storage.AllTimes
		case b.Replica != "":
			r = electionsAround(r)
		}
		b.Checked, b.Masked, b.RuleStamp, b.RuleMatch = 0, false, 0, false // These only save work.
		facts[factKey{kind: blockFact, state: string(bucket.EncodeBlocks([]bucket.Block{b}))}] = r
	}
	return facts
}
