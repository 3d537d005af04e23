// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
)

// Sample is a float or a histogram, with the arguments of storage.AppenderV2.Append.
type Sample struct {
	Ref     storage.SeriesRef // 0 if no sample of the series has been appended.
	Labels  labels.Labels
	ST, T   int64
	V       float64
	H       *histogram.Histogram
	FH      *histogram.FloatHistogram
	Options storage.AppendV2Options // Only a family's first sample has metadata, and not in every scrape.

	// Untracked is set if the series gets no stale marker, because the sample has its own timestamp.
	Untracked bool
}

func (x *Sample) isHistogram() bool { return x.H != nil || x.FH != nil }

// Appender receives the samples of one scrape.
type Appender interface {
	// Append is like that of storage.AppenderV2. It may modify x, and must not retain it.
	Append(x *Sample) (storage.SeriesRef, error)
	// Uncached is called after a series or some comments were not found in the cache, which may have
	// grown. The scrape holds the given bytes until it ends. An error fails the scrape.
	Uncached(bytes int64) error
}

// Caches holds what the caches of all targets have in common. Safe for concurrent use.
type Caches struct {
	storedLabels func(labels.Labels) (labels.Labels, bool)
	metrics      metrics
	layouts      layouts
}

// NewCaches registers the metrics of this package. storedLabels returns the storage's copy of a label
// set, if it has the series. The caches then share that copy.
func NewCaches(storedLabels func(labels.Labels) (labels.Labels, bool), r prometheus.Registerer) *Caches {
	return &Caches{storedLabels: storedLabels, metrics: newMetrics(r)}
}

// New returns the empty cache of a target.
func (all *Caches) New() *Cache {
	c := &Cache{all: all}
	c.Reset()
	return c
}

// Cache holds the state of a target between its scrapes. Each scrape must end with a successful
// Append, with MarkStale or with Abandon. Not safe for concurrent use, except for the metadata.
type Cache struct {
	all    *Caches
	layout atomic.Pointer[layout] // Never nil.
	state
}

// state is the part of a Cache that only the scrapes use.
type state struct {
	// series has an element for each line of the layout. During a scrape, the new series follow.
	series  []series
	reports []series           // By the index in reportNames.
	origins map[string]*origin // By the key of the line. See synthesis.go.
	absent  map[string]uint64  // The last scrape of each family that is listed but no longer exposed.

	contentType string
	format      format // Of contentType.
	matchable   bool   // Whether all lines of the layout come from responses of that format.

	repeatedAt time.Time // When all metadata was last appended.
	scrapes    uint64    // Includes the running one.
	lastParsed uint64    // The last earlier scrape that had a response.
	healthy    int       // The number of entries after the last successful scrape.
	pass       *pass     // Nil between scrapes.

	size        Size
	skipDropped bool
	unstored    int  // The number of series that have their own copy of the labels.
	unshared    int  // The number of lines that were added since the layout was last shared.
	shared      bool // Whether the layout is the result of layouts.share.
}

// series is the state of one exposed series. Relabeling can give several the same labels.
type series struct {
	labels labels.Labels // Empty if relabeling drops the series.
	ref    storage.SeriesRef

	seen    bool // Whether the running scrape has the series.
	tracked bool // Whether the running scrape makes it live.
	live    bool // Whether it gets a stale marker if the running scrape does not track it.
	stored  bool // Whether labels is the storage's copy.
}

// Response is the result of a successful request.
type Response struct {
	Body        []byte // Append may overwrite it, and use its spare capacity.
	ContentType string
}

// Counts holds the values of the report metrics that describe a response.
type Counts struct {
	Scraped int // All samples.
	Kept    int // The samples that relabeling has not dropped.
	Added   int // The series that were not in the cache.
}

// Append appends the samples of a response, and stale markers for the series that it lacks. at is the
// default timestamp. After an error, the caller must discard what has been appended. After a panic, it
// must also call Reset.
func (c *Cache) Append(app Appender, r Response, at time.Time, s *Settings, logger *slog.Logger) (Counts, error) {
	if len(r.Body) == 0 { // As in Prometheus, the series stay in the cache.
		return Counts{}, c.MarkStale(app, at)
	}
	p := c.begin()
	p.app, p.settings, p.logger = app, s, logger
	p.at = at.UnixMilli()
	p.latest = time.Now().Add(maxAhead).UnixMilli()
	p.repeatsMetadata = c.takeMetadataTurn(at)
	err := p.conclude(p.read(r))
	if err == nil {
		err = c.appendMarkers(app, p.at)
	}
	if err == nil {
		c.end(true)
	}
	return p.counts, err
}

// MarkStale ends a scrape that has failed. It appends stale markers for all series.
func (c *Cache) MarkStale(app Appender, at time.Time) error {
	c.begin()
	for i := range c.series {
		c.series[i].tracked = false
	}
	defer c.end(false)
	return c.appendMarkers(app, at.UnixMilli())
}

// Abandon ends a scrape that is not stored, so that the next one writes its stale markers.
func (c *Cache) Abandon() {
	c.begin()
	for i := range c.series {
		c.series[i].tracked = c.series[i].live
	}
	c.end(false)
}

// Reset empties the cache. Series that still need a stale marker will not get one.
func (c *Cache) Reset() {
	c.layout.Store(emptyLayout)
	c.state = state{skipDropped: c.skipDropped}
}

// Lines returns about the number of cached series, including the dropped ones.
func (c *Cache) Lines() int { return len(c.series) }
