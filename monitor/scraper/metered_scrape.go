// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"bytes"
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/query/scheduler"
)

const (
	// sampleBytes is the memory of a sample until it is committed: in the batch, whose slices
	// double as they grow, and in the encoded log entry.
	sampleBytes = 72
	// newSeriesBytes is the additional memory of a series that storage may not have yet, without its
	// labels.
	newSeriesBytes = 100
	// exemplarBytes is the memory of an exemplar with a trace ID.
	exemplarBytes = 160
	// meterStepBytes is how much a scrape may allocate before it reports that.
	meterStepBytes = 32 << 10
	// maxBodyBytes keeps the arithmetic on a Content-Length from overflowing.
	maxBodyBytes = 1 << 46
)

// meteredScrape accounts for the memory of one running scrape. Not safe for concurrent use.
type meteredScrape struct {
	loop          *meteredLoop
	reservation   reservation
	cancelRequest []context.CancelFunc // One for each redirect.

	body           *buffer // Nil unless the response has been read.
	discardedBytes int64   // The size of a response that only fits if its size is known in advance.

	parsing    bool  // Whether the samples that are appended come from the body.
	parseBytes int64 // The memory in addition to the body.
	nextCheck  int64 // The value of parseBytes at which it is reserved next.
	rejected   bool  // Whether the samples were discarded because of a limit.

	uncached int             // The series that were not in the scrape cache.
	task     *scheduler.Task // Nil while there are few of them.
}

// yield is called for each uncached series. Scrapes with many take turns on the CPUs, because Raft
// and the rules would otherwise get no more time than each one of a hundred new targets.
func (m *meteredScrape) yield() {
	const fewSeries, seriesPerTurn = 64, 4096 // Most scrapes finish in one turn.
	if m.uncached++; m.uncached == fewSeries {
		_, m.task = m.loop.memory.cpus.Begin(context.Background(), scheduler.Options{})
	}
	if m.uncached%seriesPerTurn == fewSeries {
		m.task.Yield(context.Background()) // The leases of the other tasks limit the wait.
	}
}

func (m *meteredScrape) setBody(body *buffer) {
	m.body, m.parsing = body, true
	if n := len(body.bytes); n > 0 {
		m.loop.lastBodyBytes = int64(n)
	}
	m.reservation.shrinkTo(int64(cap(body.bytes)) + m.loop.lastParseBytes)
}

// failRead frees the memory of a response that will not be parsed. It does so right away, because
// other scrapes may be waiting for it and the commit of the failure can be slow.
func (m *meteredScrape) failRead(err error) {
	m.parsing = false
	m.release()
	m.recordFailure(err)
}

func (m *meteredScrape) recordFailure(err error) {
	if errors.Is(err, errLowMemory) {
		// The target may have shrunk by the next scrape, which must not wait for an outdated size.
		m.loop.lastBodyBytes, m.loop.lastParseBytes = m.discardedBytes, 0
		m.loop.memory.reportFailure(m.loop.scrapeLoop.Target, err)
	}
}

func (m *meteredScrape) release() {
	m.task.End()
	if m.body != nil {
		m.loop.memory.buffers.put(m.body)
		m.body = nil
	}
	m.reservation.shrinkTo(0)
}

// chargeMetadata reserves memory for the metadata that the body will add to the scrape cache. That
// must happen in advance, because the loop does not report metadata that has no samples.
func (m *meteredScrape) chargeMetadata() error {
	body, cached := m.body.bytes, m.loop.cache.before.Metadata
	// A family has up to three comments. Counting single bytes is much faster than the search below.
	if bytes.Count(body, []byte("#")) < 3*cached+meterStepBytes/prompatch.CachedMetadataBytes {
		return nil
	}
	families := 0
	for _, comment := range []string{"# TYPE ", "# HELP ", "# UNIT "} {
		families = max(families, bytes.Count(body, []byte(comment)))
	}
	const typicalTextBytes = 100
	added := int64(max(0, families-cached))
	m.parseBytes += added*prompatch.CachedMetadataBytes + min(added*typicalTextBytes, int64(len(body)))
	return m.reserve()
}

// reserve reserves the memory that the scrape has allocated, and the next step.
func (m *meteredScrape) reserve() error {
	m.nextCheck = m.parseBytes + meterStepBytes
	if err := m.loop.cache.reportGrowth(); err != nil {
		return err
	}
	return m.reservation.growTo(int64(cap(m.body.bytes)) + m.nextCheck)
}

func (m *meteredScrape) finishParsing() {
	m.task.End()
	if m.parsing {
		m.parsing, m.loop.lastParseBytes = false, m.parseBytes+meterStepBytes
	}
}

// finish is called at the end of the scrape.
func (m *meteredScrape) finish() {
	m.release()
	for _, cancel := range m.cancelRequest {
		cancel()
	}
	m.loop.cache.finishScrape(m.rejected)
}

// meteredAppender charges samples to the running scrape of a loop.
type meteredAppender struct {
	storage.AppenderV2
	loop *meteredLoop
}

// Append implements storage.AppenderV2. The stale markers of a failed scrape and the report metrics
// must not fail, so they are not charged.
func (a meteredAppender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (_ storage.SeriesRef, err error) {
	m := a.loop.running
	if m == nil || !m.parsing {
		return a.AppenderV2.Append(ref, ls, st, t, v, h, fh, o)
	}
	m.parseBytes += appendBytes(ref, ls, h, fh, o)
	if m.parseBytes > m.nextCheck {
		err = m.reserve()
	}
	if err == nil {
		ref, err = a.AppenderV2.Append(ref, ls, st, t, v, h, fh, o)
	}
	if err != nil && (errors.Is(err, errLowMemory) || errors.Is(err, fsm.ErrTooManySeries)) {
		m.rejected = true
		m.recordFailure(err)
	}
	return ref, err
}

// appendBytes returns the memory that a call of Append holds until the commit.
func appendBytes(ref storage.SeriesRef, ls labels.Labels, h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options) int64 {
	bytes := sampleBytes + int64(len(o.Exemplars))*exemplarBytes
	if ref == 0 {
		bytes += newSeriesBytes + int64(ls.ByteSize())
	}
	// A histogram is in memory twice: decoded, and in the log entry, where it is smaller.
	if fh != nil {
		bytes += int64(fh.Size()) * 2
	} else if h != nil {
		bytes += histogramBytes(h)
	}
	return bytes
}

func histogramBytes(h *histogram.Histogram) int64 {
	const structBytes, bucketBytes, spanBytes = 200, 10, 12
	return int64(structBytes + bucketBytes*(len(h.PositiveBuckets)+len(h.NegativeBuckets)+2*len(h.CustomValues)) +
		spanBytes*(len(h.PositiveSpans)+len(h.NegativeSpans)))
}

// Rollback implements storage.AppenderV2.
func (a meteredAppender) Rollback() error {
	if m := a.loop.running; m != nil && m.parsing {
		if m.parsing = false; m.rejected {
			a.loop.cache.cache.ForgetCurrentScrape()
			m.release()
		}
	}
	return a.AppenderV2.Rollback()
}
