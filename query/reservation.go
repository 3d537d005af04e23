// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// An evaluation that starts again asks for growth times the memory that was too little, which bounds
// the repeated work. It accepts as little as minGrowth times.
const growth, minGrowth = 4, 1.125

// shortageError ends an evaluation whose reservation cannot grow at once. Evaluations that waited for
// each other's memory would deadlock.
type shortageError struct{ needed, wanted int64 }

func (*shortageError) Error() string { return "query has outgrown its memory reservation" }

// grow extends the reservation to wanted bytes, or to at least needed bytes if the node is too small
// for that. It returns a *shortageError instead of waiting.
func (p *plan) grow(needed, wanted int64) error {
	querystats.FromContext(p.ctx).ReportMemory(p.selectedBytes + needed)
	if wanted = max(needed, wanted); wanted <= p.reserved {
		return nil
	}
	claim := readbudget.Claim{Bytes: max(0, needed-p.reserved), Optional: wanted - max(needed, p.reserved)}
	if !p.read.TryAcquire(&claim) {
		return &shortageError{needed, wanted}
	}
	p.reserved += claim.Bytes
	p.engine.opts.Cache.Shrink()
	return nil
}

// reportMemory records the memory of a finished query that grow has not seen.
func (p *plan) reportMemory(err error) {
	bytes := p.selectedBytes + p.streamingBytes
	if p.method == ByEngine || p.remainder != nil {
		bytes += int64(p.Stats().Samples.PeakSamples) * engineSampleBytes
		if err != nil { // The engine has not counted the samples of unfinished subqueries.
			bytes = p.selectedBytes + p.reserved
		}
	}
	querystats.FromContext(p.ctx).ReportMemory(bytes)
}

// growStreaming implements eval.Options.Reserve.
func (p *plan) growStreaming(bytes int64) error {
	needed := p.streamingBytes + bytes
	if p.grow(needed, needed) == nil {
		return nil
	}
	if needed-p.reserved > p.read.Available() {
		// A query that is far too large must not wait for ingestion to free a few bytes.
		needed = toBytes(float64(needed) * minGrowth)
	}
	return &shortageError{needed, p.roundUp(growth * needed)}
}

// roundUp returns wanted, or all that the query may reserve if the rest would be too little for
// another attempt. A rejection would otherwise depend on the sizes of the earlier attempts, and so
// on the other queries.
func (p *plan) roundUp(wanted int64) int64 {
	most := p.reserved + p.read.MaxAvailable()
	if float64(wanted)*minGrowth > float64(most) {
		return max(wanted, most)
	}
	return wanted
}

// awaitMemory releases the reservation of an abandoned evaluation, and waits for a larger one.
func (p *plan) awaitMemory(s *shortageError) error {
	defer p.engine.opts.Cache.Shrink()
	if err := p.read.Resize(p.ctx, p.read.Reserved()-p.reserved); err != nil {
		return err
	}
	claim := readbudget.Claim{Bytes: s.needed, Optional: s.wanted - s.needed}
	err := p.read.Acquire(p.ctx, &claim)
	p.reserved, p.hasWaited = claim.Bytes, true
	return err
}

// initialSampleBytes returns the memory for the samples of the engine's first attempt. That is
// enough for an operand and a result without gaps. A wrong guess costs only time.
func (p *plan) initialSampleBytes(d *dimensions) float64 {
	available := float64(max(0, p.read.Available()))
	least, most := available/1024, available/4
	largest := int64(floatBytes)
	for _, s := range p.ordered {
		if len(s.series) > 0 {
			it := s.series[0].Iterator(nil)
			largest = max(largest, readbudget.SampleBytes(it, it.Next()))
		}
	}
	samples := 2*d.points*float64(largest/floatBytes) + d.nodeSteps + d.nodeSeries
	return min(max(samples*d.sampleBytes(), least), most)
}

// sampleLimit returns the number of samples that the engine may hold in the given bytes. The last
// attempt before a rejection has no margin, and relies on checkpoint instead.
// The limit is not applied with the feature query-cost.
func (p *plan) sampleLimit(d *dimensions, bytes int64) int {
	perSample := toBytes(d.sampleBytes())
	isLast := float64(p.read.MaxAvailable()) < float64(p.reserved)*(minGrowth-1)
	if isLast && !d.fixesTime {
		perSample -= sampleMarginBytes
	}
	buffers := toBytes(d.subquerySteps * subqueryStepBytes)
	return int(max((bytes-buffers)/perSample, bytes/(perSample+subqueryStepBytes)))
}

// toBytes converts x to a number that can be added to a reservation without overflow.
func toBytes(x float64) int64 { return int64(min(x, 1<<56)) }
