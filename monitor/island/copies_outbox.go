// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

// The code in copies*.go passes scrapes between nodes whose disks are too low for the Raft log. The
// nodes then keep sharing the targets, although each needs all samples for its rules and queries.
//
// Each node fetches the scrapes of the others, so it knows when it is missing some.

import (
	"encoding/binary"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/memory"
	own "github.com/deucaliondb/deucalion/storage"
)

const (
	// headerPosition identifies the last scrape of a response, and headerMissed is set if earlier ones
	// were dropped.
	headerPosition = "X-Deucalion-Position"
	headerMissed   = "X-Deucalion-Missed"

	// maxAge is how long a scrape waits for the peers. It covers the start of their island mode.
	maxAge = 30 * time.Second
	// maxWait is how long a request waits for a scrape.
	maxWait = 5 * time.Second
	// maxBytes limits the waiting scrapes, as does the memory limit divided by memoryDivisor.
	maxBytes, memoryDivisor = 256 << 20, 32
)

// CopiedScrape is one write of a scrape loop.
type CopiedScrape struct {
	entry   entry.Append
	report  uint64  // The index of the series up, plus one. 0 if there is none.
	encoded Encoded // Nil unless the scrape is from another node.
}

// Add adds a sample. isUp marks the one that reports the result of the scrape.
func (s *CopiedScrape) Add(ls labels.Labels, x own.Sample, isUp bool) {
	ref := chunks.HeadSeriesRef(len(s.entry.Series))
	s.entry.Series = append(s.entry.Series, record.RefSeries{Ref: ref, Labels: ls})
	s.entry.Fresh.Add(ref, x)
	if isUp {
		s.report = uint64(ref) + 1
	}
}

// Slot returns the slot that was passed to Publish.
func (s *CopiedScrape) Slot() entry.ScrapeSlot { return s.entry.Claim.Slot }

// partialKey marks a partial scrape in the values of its entry.
const partialKey = "partial"

// MarkPartial declares that s omits series which its target still has.
func (s *CopiedScrape) MarkPartial() { s.entry.Claim.Values = map[string][]byte{partialKey: {1}} }

// IsPartial reports whether the sender has called MarkPartial.
func (s *CopiedScrape) IsPartial() bool { return s.entry.Claim.Values[partialKey] != nil }

// Up returns the sample that reports the result. Its labels are empty if there is none.
func (s *CopiedScrape) Up() (labels.Labels, own.Sample) {
	for ref, x := range s.entry.Fresh.All() {
		if uint64(ref)+1 == s.report {
			return s.entry.Series[ref].Labels, x
		}
	}
	return labels.EmptyLabels(), own.Sample{}
}

// Samples yields all samples.
func (s *CopiedScrape) Samples(yield func(labels.Labels, own.Sample) bool) {
	for ref, x := range s.entry.Fresh.All() {
		if !yield(s.entry.Series[ref].Labels, x) {
			return
		}
	}
}

// Encoded is a scrape as it is sent: CopiedScrape.report and the length of the rest as uvarints,
// and then the compressed log entry. It takes a fraction of the memory of a CopiedScrape.
type Encoded []byte

// Encoded returns the form in which s has arrived.
func (s *CopiedScrape) Encoded() Encoded { return s.encoded }

// TrackedSeries yields the series that need a stale marker if the next scrape lacks them.
func (e Encoded) TrackedSeries(yield func(labels.Labels) bool) {
	s, err := decode(&encoding.Decbuf{B: e})
	if err != nil {
		panic(err) // It has been decoded before.
	}
	_, up := s.Up()
	for ls, x := range s.Samples {
		isTracked := x.T == up.T || s.Slot().TrackTimestamps
		if isTracked && !x.IsStale() && !yield(ls) {
			return
		}
	}
}

type frame struct {
	bytes    Encoded
	position int64
	at       time.Time
}

// Outbox holds the recent scrapes of this node. The zero value is ready to use. Safe for concurrent
// use.
type Outbox struct {
	mu     sync.Mutex // Protects the fields below.
	frames []frame
	bytes  int64
	// Positions are consecutive from first to last. They start at the time of the first scrape, so that
	// those of another process are out of range.
	first, last int64
	added       chan struct{} // Closed by the next Publish. May be nil.
}

// Publish offers a scrape to the peers.
func (o *Outbox) Publish(slot entry.ScrapeSlot, s *CopiedScrape) {
	s.entry.Claim.Slot = slot
	compressed := snappy.Encode(nil, s.entry.Encode())
	header := binary.AppendUvarint(binary.AppendUvarint(nil, s.report), uint64(len(compressed)))
	f := frame{bytes: append(header, compressed...), at: time.Now()}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.first == 0 {
		o.first, o.last = f.at.UnixNano(), f.at.UnixNano()-1
	}
	o.last++
	f.position = o.last
	o.frames, o.bytes = append(o.frames, f), o.bytes+int64(len(f.bytes))
	o.trimLocked()
	if o.added != nil {
		close(o.added)
		o.added = nil
	}
}

func (o *Outbox) trimLocked() {
	limit := min(maxBytes, memory.Limit()/memoryDivisor)
	for len(o.frames) > 0 && (time.Since(o.frames[0].at) > maxAge || o.bytes > limit && len(o.frames) > 1) {
		o.bytes -= int64(len(o.frames[0].bytes))
		o.frames[0] = frame{}
		o.frames = o.frames[1:]
	}
}

// Bytes drops the expired scrapes, and returns the memory of the others.
func (o *Outbox) Bytes() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.trimLocked()
	return o.bytes
}

// after returns the frames after a position, and whether others have been dropped. If there are none,
// the channel is closed when there are.
func (o *Outbox) after(position int64) (frames []frame, missed bool, added <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.trimLocked()
	skip := 0
	if o.first <= position && position <= o.last {
		skip = len(o.frames) - int(o.last-position)
	}
	if o.added == nil {
		o.added = make(chan struct{})
	}
	return append(frames, o.frames[max(skip, 0):]...), skip < 0, o.added
}

// ServeHTTP serves protocol.IslandCopiesPath.
func (o *Outbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	position, _ := strconv.ParseInt(r.URL.Query().Get("after"), 10, 64) // The first request has none.
	frames, missed, added := o.after(position)
	if len(frames) == 0 {
		select {
		case <-added:
			frames, missed, _ = o.after(position)
		case <-time.After(maxWait):
		case <-r.Context().Done():
		}
	}
	if len(frames) == 0 {
		return
	}
	w.Header().Set(headerPosition, strconv.FormatInt(frames[len(frames)-1].position, 10))
	if missed {
		w.Header().Set(headerMissed, "true")
	}
	for _, f := range frames {
		_, _ = w.Write(f.bytes) // The peer repeats a request whose response is incomplete.
	}
}
