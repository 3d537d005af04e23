// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"errors"

	"github.com/dustin/go-humanize"
	"github.com/prometheus/prometheus/model/histogram"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/monitor/scrape/ingest"
)

const (
	// sampleBytes is the memory of a sample until it is committed: about 45 bytes in the batch,
	// with the spare capacity of its slices, and the rest in the encoded log entry.
	sampleBytes = 52
	// newSeriesBytes is the additional memory of a series that storage may not have yet, without its
	// labels.
	newSeriesBytes = 100
	// exemplarBytes is the memory of an exemplar with a trace ID.
	exemplarBytes = 160
	// meterStepBytes is how much a scrape may allocate before it reports that.
	meterStepBytes = 32 << 10
)

// meter accounts for the memory and the CPU time of one scrape.
type meter struct {
	reservation reservation
	task        *cpu.Task // Nil until the response has been read.

	body           *buffer // Nil unless the response has been read.
	discardedBytes int64   // The size of a response that only fits if its size is known in advance.

	parsing    bool  // Whether the samples that are appended come from the body.
	parseBytes int64 // The memory in addition to the body.
	nextCheck  int64 // The value of parseBytes at which it is reserved next.
	uncached   int   // The lines that were not in the scrape cache.
	rejected   bool  // Whether the samples were discarded because of a limit of the node.
}

// response returns the body, if it has been read.
func (m *meter) response() []byte {
	if m.body == nil {
		return nil
	}
	return m.body.bytes
}

func (a *attempt) startMeter() {
	a.meter.reservation.budget = a.scraper.memory.budget
	a.loop.cache.startScrape()
}

// charge accounts for memory that the scrape holds until its commit.
func (a *attempt) charge(bytes int64) error {
	m := &a.meter
	m.parseBytes += bytes
	if m.parseBytes <= m.nextCheck {
		return nil
	}
	m.nextCheck = m.parseBytes + meterStepBytes
	return m.reservation.growTo(int64(cap(m.body.bytes)) + m.nextCheck)
}

// chargeUncached accounts for a line that was not in the scrape cache. See ingest.Appender.
func (a *attempt) chargeUncached(bytes int64) error {
	const linesPerTurn = 4096 // Most scrapes finish in one turn.
	m, cache := &a.meter, a.loop.cache
	m.uncached++
	if m.uncached%linesPerTurn == 0 {
		m.task.Yield(context.Background()) // The leases of the other tasks limit the wait.
	}
	if cache.reportGrowth() && cache.exceedsShare() {
		return lowMemoryError("the scrape caches of this node are full, and this target's is among the largest (%s)",
			humanize.IBytes(uint64(cache.Size().Series)))
	}
	return a.charge(bytes)
}

// finishParsing releases the response of a scrape that has ended with err. Other scrapes may be
// waiting for its memory, and the commit can be slow.
func (a *attempt) finishParsing(err error) {
	m, cache, memory := &a.meter, a.loop.cache, a.scraper.memory
	m.task.End()
	a.stopTracking()
	if m.body != nil {
		memory.buffers.put(m.body)
		m.body = nil
	}
	if m.parsing {
		m.parsing = false
		cache.lastParseBytes = m.parseBytes + meterStepBytes
	}
	if err == nil {
		m.reservation.shrinkTo(m.parseBytes)
		return
	}
	m.reservation.shrinkTo(0)
	if errors.Is(err, errLowMemory) {
		// The target may have shrunk by the next scrape, which must not wait for an outdated size.
		cache.lastBodyBytes, cache.lastParseBytes = m.discardedBytes, 0
		memory.failures.Inc()
		if memory.logLimiter.Allow("failure") {
			memory.logger.Warn("Scrape failed for lack of memory", "target", a.loop.Target.URL().Redacted(), "err", err)
		}
	}
}

func (a *attempt) finishMeter() {
	a.meter.reservation.shrinkTo(0)
	a.loop.cache.finishScrape(a.meter.rejected)
}

// appendBytes returns the memory that a sample holds until the commit.
func appendBytes(x *ingest.Sample) int64 {
	bytes := sampleBytes + int64(len(x.Options.Exemplars))*exemplarBytes
	if x.Ref == 0 {
		bytes += newSeriesBytes + int64(x.Labels.ByteSize())
	}
	// A histogram is in memory twice: decoded, and in the log entry, where it is smaller.
	if x.FH != nil {
		bytes += int64(x.FH.Size()) * 2
	} else if x.H != nil {
		bytes += histogramBytes(x.H)
	}
	return bytes
}

func histogramBytes(h *histogram.Histogram) int64 {
	const structBytes, bucketBytes, spanBytes = 200, 10, 12
	return int64(structBytes + bucketBytes*(len(h.PositiveBuckets)+len(h.NegativeBuckets)+2*len(h.CustomValues)) +
		spanBytes*(len(h.PositiveSpans)+len(h.NegativeSpans)))
}
