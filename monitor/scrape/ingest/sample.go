// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
)

const (
	// maxAhead is how far in the future the timestamp of a sample may be.
	maxAhead = 10 * time.Minute
	// newLineBytes is the memory that a pass needs for a new series, in addition to the cache.
	newLineBytes = 128
)

// sampler is the part of a pass that appends the samples.
type sampler struct {
	app        Appender
	settings   *Settings
	logger     *slog.Logger
	at, latest int64 // The default timestamp, and the highest valid one.

	sample    Sample // The current one.
	exemplars []exemplar.Exemplar
	builder   *labels.Builder // Nil until the first new series.

	family          string            // The last one that has comments, or empty.
	metadata        metadata.Metadata // Of family.
	needsMetadata   bool              // Whether the next sample may be the first of family.
	changed         families          // The metadata that the response has changed so far. May be nil.
	repeatsMetadata bool              // Whether the lines that match the layout get their metadata too.

	counts   Counts
	limited  int // The samples that count toward sample_limit.
	rejected rejections
}

// enter makes h the header of the following series.
func (p *pass) enter(h *header) {
	p.typeLine = cmp.Or(h.typeLine, p.typeLine)
	p.unitLine = cmp.Or(h.unitLine, p.unitLine)
	if len(h.comments) > 0 {
		p.applyComments(h)
		p.needsMetadata = true
	}
}

// addCached appends p.sample to the series with the index i. h is the header of its line. parser is nil
// if the line matches the layout.
func (p *pass) addCached(h *header, i int, hasTime bool, parser textparse.Parser) error {
	p.counts.Scraped++
	x := &p.series[i]
	isRepeated := x.seen
	x.seen = true
	if !isRepeated {
		p.record(h, i)
	} else if err := p.recordHeader(h); err != nil {
		return err
	}
	if x.labels.IsEmpty() {
		return nil
	}

	hasTime = hasTime && p.settings.job.HonorTimestamps
	if isRepeated && !hasTime {
		delete(p.origins, p.keyOf(i))
		p.counts.Kept++
		return p.reject(p.keyOf(i), storage.ErrDuplicateSampleForTimestamp)
	}
	_, err := p.appendTo(x, p.keyOf(i), hasTime, parser)
	return err
}

// addNew is like addCached for a series that is not in the cache.
func (p *pass) addNew(h *header, key string, hasTime bool, parser textparse.Parser) error {
	p.counts.Scraped++
	i, err := p.appendNew(key, hasTime, parser)
	if i == none {
		return cmp.Or(err, p.recordHeader(h), p.app.Uncached(0))
	}
	p.record(h, i)
	return p.app.Uncached(newLineBytes)
}

// appendNew returns the index of the new series, or none. Unless relabeling drops the series, it is cached
// only if its sample is accepted, so that sample_limit also limits the cache.
func (p *pass) appendNew(key string, hasTime bool, parser textparse.Parser) (int, error) {
	if p.builder == nil {
		p.builder = labels.NewBuilder(labels.EmptyLabels())
	}
	var exposed labels.Labels
	parser.Labels(&exposed)
	x := series{labels: p.settings.relabel(p.builder, exposed), seen: true}

	switch {
	case x.labels.IsEmpty() && p.skipDropped:
		p.size.Skipped += int64(lineBytes + len(key))
		return none, nil
	case x.labels.IsEmpty():
		return p.insert(key, x), nil
	}
	if err := p.settings.validate(x.labels); err != nil {
		return none, err
	}
	if err := p.settings.checkLabelLimits(x.labels); err != nil {
		p.all.metrics.labelLimits.Inc()
		return none, err
	}

	accepted, err := p.appendTo(&x, key, hasTime && p.settings.job.HonorTimestamps, parser)
	if !accepted {
		return none, err
	}
	if p.rejected.sampleLimit == nil && p.rejected.bucketLimit == nil {
		p.counts.Added++
	}
	return p.insert(key, x), nil
}

// appendTo completes p.sample and appends it to x. It returns an error if the scrape must fail at once.
func (p *pass) appendTo(x *series, key string, hasTime bool, parser textparse.Parser) (accepted bool, err error) {
	s, settings := &p.sample, p.settings
	s.Ref, s.Labels = x.ref, x.labels
	if !hasTime {
		s.T = p.at
	}
	if parser != nil && settings.features.ParseST {
		s.ST = parser.StartTimestamp()
	}
	var o *origin
	var withheld bool
	if settings.features.SynthesizeST {
		if o, withheld, err = p.synthesize(key); err != nil {
			return false, err
		}
	}
	if parser != nil {
		p.readExemplars(parser)
	}
	if p.needsMetadata && (parser != nil || p.repeatsMetadata) {
		p.describe()
	}

	tracks := !hasTime || settings.job.TrackTimestampsStaleness || o != nil
	s.Untracked = !tracks && !x.tracked
	if !withheld {
		accepted, err = p.store(x, key)
	}
	if err != nil {
		return false, err
	}
	p.counts.Kept++
	if !accepted && p.needsMetadata {
		p.repeatMetadata()
	}
	if !accepted && !withheld {
		return false, nil
	}
	x.tracked = x.tracked || tracks && x.ref != 0
	if o != nil {
		p.origins[key] = o
	}
	return true, nil
}

// store passes p.sample to the appender, if it is within the limits.
func (p *pass) store(x *series, key string) (accepted bool, err error) {
	s := &p.sample
	if s.isHistogram() {
		if err := p.settings.limitResolution(s); err != nil {
			return false, p.reject(key, err)
		}
	}
	if s.Ref == 0 || !value.IsStaleNaN(s.V) {
		p.limited++
		if exceeds(p.limited, p.settings.job.SampleLimit) {
			return false, p.reject(key, errSampleLimit)
		}
	}
	if s.T > p.latest {
		return false, p.reject(key, storage.ErrOutOfBounds)
	}

	ref, err := p.app.Append(s)
	if err != nil {
		return false, p.reject(key, err)
	}
	x.ref = cmp.Or(ref, x.ref)
	p.needsMetadata = false
	return true, nil
}

// synthesize gives p.sample a start timestamp if it is cumulative and has none. It takes the origin of
// the series out of the cache, because a rejected sample makes the series start over.
func (p *pass) synthesize(key string) (o *origin, withheld bool, err error) {
	s := &p.sample
	if p.origins == nil {
		p.origins = map[string]*origin{}
	}
	o = p.origins[key]
	delete(p.origins, key)
	if s.ST != 0 {
		return nil, false, nil
	}
	s.Options.RejectOutOfOrder = true
	if o == nil && isCumulative(s.Labels.Get(model.MetricNameLabel), p.family, p.metadata.Type) {
		o = &origin{}
	}
	if o == nil {
		return nil, false, nil
	}
	withheld, err = o.rebase(s)
	return o, withheld, err
}

func (p *pass) readExemplars(parser textparse.Parser) {
	s := &p.sample
	p.exemplars = p.exemplars[:0]
	for {
		p.exemplars = append(p.exemplars, exemplar.Exemplar{})
		last := len(p.exemplars) - 1
		e := &p.exemplars[last]
		switch {
		case !parser.Exemplar(e):
			s.Options.Exemplars = p.exemplars[:last]
			slices.SortFunc(s.Options.Exemplars, exemplar.Compare)
			return
		case e.HasTs:
		case s.isHistogram(): // Without timestamps, its exemplars would look like the earlier ones.
			p.exemplars = p.exemplars[:last]
		default:
			e.Ts = s.T
		}
	}
}

// describe adds the metadata of the current family to p.sample, unless the family has ended.
func (p *pass) describe() {
	s := &p.sample
	if belongsTo(s.Labels.Get(model.MetricNameLabel), p.family, p.metadata.Type) {
		s.Options.MetricFamilyName, s.Options.Metadata = p.family, p.metadata
	} else {
		p.needsMetadata = false
	}
}
