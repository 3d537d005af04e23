// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"bytes"
	"context"
	"errors"

	"github.com/dustin/go-humanize"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/prompatch"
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

// meteredLoop accounts for the memory of the scrapes of one loop, which use it one at a time. It
// implements prompatch.ScrapeInterceptor.
type meteredLoop struct {
	memory        *scrapeMemory
	scrapeLoop    *prompatch.ScrapeLoop
	bodySizeLimit int64
	cache         *meteredCache
	// The sizes of the last scrape, which predict those of the next.
	lastBodyBytes, lastParseBytes int64

	currentScrape
}

// currentScrape is the state of the running scrape. It is zero between scrapes.
type currentScrape struct {
	running       bool
	guard         *scrapeGuard
	reservation   reservation
	cancelRequest context.CancelFunc

	body           *buffer // Nil unless the response has been read.
	discardedBytes int64   // The size of a response that only fits if its size is known in advance.

	parsing    bool  // Whether the samples that are appended come from the body.
	parseBytes int64 // The memory in addition to the body.
	nextCheck  int64 // The value of parseBytes at which it is reserved next.
	cacheGrown bool  // Whether a stored series has been added to the cache since the last check.
	rejected   bool  // Whether the samples were discarded because of a limit.

	uncached int       // The series that were not in the scrape cache.
	task     *cpu.Task // Nil until the response has been read.
}

func (l *meteredLoop) startScrape(guard *scrapeGuard) {
	l.running, l.guard, l.reservation.budget = true, guard, l.memory.budget
	l.cache.startScrape()
}

// Buffer implements prompatch.ScrapeInterceptor.
func (l *meteredLoop) Buffer() []byte { return l.response()[:0] }

// response returns the body of the running scrape, if it has been read.
func (l *meteredLoop) response() []byte {
	if l == nil || l.body == nil {
		return nil
	}
	return l.body.bytes
}

// Relabeled implements prompatch.ScrapeInterceptor.
func (l *meteredLoop) Relabeled(exposed, result labels.Labels) {
	if !l.running {
		return
	}
	const seriesPerTurn = 4096 // Most scrapes finish in one turn.
	if l.uncached++; l.uncached%seriesPerTurn == 0 {
		l.task.Yield(context.Background()) // The leases of the other tasks limit the wait.
	}
	l.cache.add(exposed, result)
	l.cacheGrown = l.cacheGrown || !result.IsEmpty()
	l.nextCheck -= int64(exposed.ByteSize()) // The cache key can be much larger than the result.
}

// recordFailure takes an error that fails the scrape.
func (l *meteredLoop) recordFailure(err error) {
	if !errors.Is(err, errLowMemory) {
		return
	}
	// The target may have shrunk by the next scrape, which must not wait for an outdated size.
	l.lastBodyBytes, l.lastParseBytes = l.discardedBytes, 0
	l.memory.failures.Inc()
	if l.memory.logLimiter.Allow("failure") {
		l.memory.logger.Warn("Scrape failed for lack of memory", "target", l.scrapeLoop.Target.URL().Redacted(), "err", err)
	}
}

func (l *meteredLoop) release() {
	l.task.End()
	if l.body != nil {
		l.memory.buffers.put(l.body)
		l.body = nil
	}
	l.reservation.shrinkTo(0)
}

// chargeMetadata reserves memory for the metadata that the body will add to the scrape cache. That
// must happen in advance, because the loop does not report metadata that has no samples.
func (l *meteredLoop) chargeMetadata() error {
	body, cached := l.body.bytes, l.cache.Len().Metadata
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
	l.parseBytes += added*prompatch.CachedMetadataBytes + min(added*typicalTextBytes, int64(len(body)))
	return l.reserve()
}

// reserve reserves the memory that the scrape has allocated, and the next step.
func (l *meteredLoop) reserve() error {
	l.nextCheck = l.parseBytes + meterStepBytes
	if l.cacheGrown {
		l.cacheGrown = false
		l.cache.report()
		if l.cache.exceedsShare() {
			return lowMemoryError("the scrape caches of this node are full, and this target's is among the largest (%s)", humanize.IBytes(uint64(l.cache.size.Series)))
		}
	}
	return l.reservation.growTo(int64(cap(l.body.bytes)) + l.nextCheck)
}

func (l *meteredLoop) finishParsing() {
	l.task.End()
	if l.parsing {
		l.parsing, l.lastParseBytes = false, l.parseBytes+meterStepBytes
	}
}

func (l *meteredLoop) finishScrape() {
	if l.running {
		l.release()
		l.cache.finishScrape(l.rejected)
		l.currentScrape = currentScrape{}
	}
}

// isParsing reports whether appended samples are charged. The stale markers of a failed scrape and
// the report metrics are not, because they must not fail.
func (l *meteredLoop) isParsing() bool { return l != nil && l.parsing }

// charge accounts for an appended sample.
func (l *meteredLoop) charge(bytes int64) error {
	l.parseBytes += bytes
	if l.parseBytes <= l.nextCheck {
		return nil
	}
	return l.reserve()
}

// rollBack is called when the parsed samples are discarded. err is the result of the last append.
func (l *meteredLoop) rollBack(err error) {
	l.parsing = false
	l.rejected = errors.Is(err, errLowMemory) || errors.Is(err, fsm.ErrTooManySeries)
	if l.rejected {
		l.recordFailure(err)
		l.cache.ForgetCurrentScrape()
		l.release()
	}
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
