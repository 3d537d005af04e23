// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package writers records which target or rule group has written each series of an island, and uses
// that record to select the samples that the cluster lacks.
//
// Several nodes can scrape a target in the same interval, a few milliseconds or most of an interval
// apart. Timestamps alone do not show whether two samples are duplicates, but the writer's schedule
// does.
package writers

import (
	"cmp"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
)

// Writer is a target or a rule group. All times are in milliseconds.
type Writer struct {
	Interval int64 `json:"interval"`

	// These fields are set for a target.
	Up    labels.Labels `json:"up,omitzero"`     // Its series up.
	Job   string        `json:"job,omitempty"`   // See entry.ScrapeSlot.
	Hash  uint64        `json:"hash,omitempty"`  // See entry.ScrapeSlot.Target.
	Phase int64         `json:"phase,omitempty"` // The start of any one of its intervals.
	// TracksTimestamps is its track_timestamps_staleness. Only Record reads it.
	TracksTimestamps bool `json:"-"`

	// These fields are set for a rule group.
	Owner  string `json:"owner,omitempty"`  // See entry.WriteOptions.
	Offset int64  `json:"offset,omitempty"` // Its query_offset.
}

func (w Writer) isTarget() bool { return w.Hash != 0 }

// MaxJitter is how much earlier than its interval a punctual scrape may appear to be, because the
// nodes' clocks differ. Late scrapes end earlier than that before the next interval.
const MaxJitter = 250

func (w Writer) jitter() int64 { return min(w.Interval/20, MaxJitter) }

// slot returns the start of the target's interval that contains t.
func (w Writer) slot(t int64) int64 {
	elapsed := (t - w.Phase + w.jitter()) % w.Interval
	if elapsed < 0 {
		elapsed += w.Interval
	}
	return t - elapsed
}

// key identifies a writer across changes of its phase.
type key struct {
	job, owner       string
	hash             uint64
	interval, offset int64
}

func (w Writer) key() key { return key{w.Job, w.Owner, w.Hash, w.Interval, w.Offset} }

// continues reports whether w, which has the key of old, also has its schedule.
func (w Writer) continues(old Writer) bool {
	return !w.isTarget() || w.Phase-old.slot(w.Phase) <= 2*old.jitter()
}

// ID identifies a writer in a Log. The values are stored.
type ID uint32

const (
	// unknown is for the series of a store from 0.6.0 or earlier, and for those whose record a power
	// failure has lost.
	unknown ID = iota
	// ownTimestamps is for a series whose target exposes timestamps. Each is a real observation.
	ownTimestamps
	// shared is for a series that several writers keep writing in turn. It is treated as unknown,
	// unless they share their series up.
	shared
	firstWriter
)

// maxChanges limits the earlier writers of one series.
const maxChanges = 8

// Sample is what a Log needs to know of a sample.
type Sample struct {
	Hash    uint64 // The result of labels.StableHash.
	T       int64
	IsStale bool
}

// earlierWriter has written a series before the given time.
type earlierWriter struct {
	id    ID
	until int64
}

// Log holds the writers of a store. The zero value is ready to use. Safe for concurrent use.
type Log struct {
	mu      sync.RWMutex // Protects the fields below.
	writers []Writer     // By ID, from firstWriter on.
	ids     map[key]ID
	current map[uint64]ID // By the hash of a series.
	earlier map[uint64][]earlierWriter
	// trackers has the targets that end series with exposed timestamps, by the hash of the series.
	trackers map[uint64]ID
	unsaved  []byte // The frames that are not synced yet.
	saved    int64  // The length of the intact and synced frames in the file.
}

// Record notes that w has written the samples at the given time, and returns its ID. It must
// be called before the samples become visible.
func (l *Log) Record(w Writer, at int64, samples []Sample) ID {
	l.mu.Lock()
	defer l.mu.Unlock()
	id, found := l.ids[w.key()]
	if !found || !w.continues(l.writers[id-firstWriter]) {
		id = l.addWriterLocked(w)
		l.unsaved = appendWriterFrame(l.unsaved, w)
	}
	changes := map[ID][]uint64{}
	var tracked []uint64
	for _, x := range samples {
		if w.TracksTimestamps && x.T != at && l.trackers[x.Hash] != id {
			l.trackers[x.Hash], tracked = id, append(tracked, x.Hash)
		}
		old, next := l.current[x.Hash], id
		switch {
		case old == ownTimestamps, old == shared, x.IsStale && old != unknown:
			continue
		case w.isTarget() && x.T != at:
			next = ownTimestamps
		case old == id:
			continue
		case len(l.earlier[x.Hash]) >= maxChanges:
			next = shared
		}
		l.setLocked(x.Hash, next, at)
		changes[next] = append(changes[next], x.Hash)
	}
	for next, hashes := range changes {
		l.unsaved = appendSeriesFrame(l.unsaved, seriesFrame, next, at, hashes)
	}
	if len(tracked) > 0 {
		l.unsaved = appendSeriesFrame(l.unsaved, trackerFrame, id, at, tracked)
	}
	return id
}

func (l *Log) addWriterLocked(w Writer) ID {
	if l.ids == nil {
		l.ids, l.current, l.earlier = map[key]ID{}, map[uint64]ID{}, map[uint64][]earlierWriter{}
		l.trackers = map[uint64]ID{}
	}
	id := firstWriter + ID(len(l.writers))
	l.writers, l.ids[w.key()] = append(l.writers, w), id
	return id
}

// setLocked changes the writer of a series. The first writer also stands for older samples, and so
// does ownTimestamps, whose samples are older than their scrape.
func (l *Log) setLocked(hash uint64, id ID, since int64) {
	old := l.current[hash]
	l.current[hash] = id
	switch {
	case id == ownTimestamps:
		delete(l.earlier, hash)
	case old != unknown:
		l.earlier[hash] = append(l.earlier[hash], earlierWriter{old, since})
	}
}

// history holds the writers of one series.
type history struct {
	current ID
	earlier []earlierWriter
	tracker ID // See Log.trackers.
}

func (h history) at(t int64) ID {
	for _, e := range h.earlier {
		if t < e.until {
			return e.id
		}
	}
	return h.current
}

func (l *Log) historyOf(hash uint64) history {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return history{l.current[hash], l.earlier[hash], l.trackers[hash]}
}

// Current returns the latest writer of a series.
func (l *Log) Current(series labels.Labels) ID {
	return l.historyOf(labels.StableHash(series)).current
}

// Has reports whether any writer has written a series.
func (l *Log) Has(series labels.Labels) bool { return l.Current(series) != unknown }

// Tracker returns the target that ends a series with exposed timestamps, if there is one.
func (l *Log) Tracker(series labels.Labels) (_ ID, found bool) {
	id := l.historyOf(labels.StableHash(series)).tracker
	return id, id != unknown
}

// Target returns the target that must end a series with a stale marker, if there is one.
func (l *Log) Target(series labels.Labels) (_ Writer, found bool) {
	h := l.historyOf(labels.StableHash(series))
	id := cmp.Or(h.tracker, h.current)
	if id < firstWriter {
		return Writer{}, false
	}
	w := l.all()[id-firstWriter]
	return w, w.isTarget()
}

// Offset returns the query_offset of the rule group that has last written a series, or 0.
func (l *Log) Offset(series labels.Labels) int64 {
	id := l.Current(series)
	if id < firstWriter {
		return 0
	}
	return l.all()[id-firstWriter].Offset
}

// ClusterProgress returns a number that changes with the cluster's scrapes of the targets in l, as far
// as they can change the result of a Filter. For each target, that ends with the first scrape in a
// later interval than lastLocal, which decides about its stale markers. newest returns the time of
// the cluster's newest sample of a series.
func (l *Log) ClusterProgress(lastLocal int64, newest func(labels.Labels) int64) (sum int64) {
	for _, w := range l.all() {
		if w.isTarget() {
			sum += min(max(newest(w.Up), 0), w.slot(lastLocal)+w.Interval)
		}
	}
	return sum
}

// all returns the writers by ID, from firstWriter on. The caller must not modify them.
func (l *Log) all() []Writer {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.writers
}

// Bytes returns the memory of the log.
func (l *Log) Bytes() int64 {
	const perWriter, perSeries = 400, 28
	l.mu.RLock()
	defer l.mu.RUnlock()
	return int64(len(l.writers)*perWriter + (len(l.current)+len(l.trackers))*perSeries + len(l.unsaved))
}
