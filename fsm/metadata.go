// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/metadata"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/families"
	"github.com/deucaliondb/deucalion/storage"
)

// metadataTTL is the minimum time for which metadata is kept after it was written, in milliseconds
// of sample time. Metadata that clients keep sending is written once per period, and metadata that
// they stop sending expires within two periods.
const metadataTTL = minHorizon

// metadataMap holds the type, unit and help text of metric families, as derived from the log. It
// keeps two generations: writes go to the young one, which replaces the old one once per
// metadataTTL.
type metadataMap struct {
	// changes is incremented whenever the contents change, and generation whenever the young
	// generation is replaced.
	changes, generation atomic.Uint64
	// bytes is the memory of both generations, and youngBytes that of the young one.
	bytes, youngBytes atomic.Int64

	since int64 // Start of the young generation. Used only by the apply goroutine.

	// mu protects the fields below.
	mu         sync.RWMutex
	old, young *families.Generation
}

// wants reports whether writing m to the log would add it to the young generation. It is safe for
// concurrent use.
func (x *metadataMap) wants(m entry.Metadata) bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.young.Accepts(m)
}

// merge adds the metadata that is new and within the limits. It must be called from the apply
// goroutine.
func (x *metadataMap) merge(ms []entry.Metadata) {
	if len(ms) == 0 {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, m := range ms {
		if x.young.Add(m) {
			x.changedLocked()
		}
	}
}

func (x *metadataMap) changedLocked() {
	x.youngBytes.Store(x.young.Bytes())
	x.bytes.Store(x.old.Bytes() + x.young.Bytes())
	x.changes.Add(1)
}

// expire starts a new generation if metadataTTL has passed. now is the newest sample timestamp. It
// must be called from the apply goroutine.
func (x *metadataMap) expire(now int64) {
	if x.since == storage.NoTime {
		x.since = now
	}
	if now != storage.NoTime && now-x.since >= metadataTTL {
		x.reset(now, x.young, &families.Generation{})
	}
}

// reset atomically replaces the contents. It must be called from the apply goroutine.
func (x *metadataMap) reset(since int64, old, young *families.Generation) {
	x.since = since
	x.mu.Lock()
	defer x.mu.Unlock()
	x.old, x.young = old, young
	x.generation.Add(1)
	x.changedLocked()
}

func (x *metadataMap) view() families.View {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return families.NewView(x.old, x.young)
}

// MetricMetadata returns a copy of AllMetadata, which needs several times as much memory as the
// stored metadata.
func (f *FSM) MetricMetadata() map[string][]metadata.Metadata { return maps.Collect(f.AllMetadata()) }

// AllMetadata returns the metric families in the order of their names, each with its distinct
// metadata, newest last.
func (f *FSM) AllMetadata() iter.Seq2[string, []metadata.Metadata] {
	return f.replicated.metadata.view().Sorted()
}

// MetadataCount returns the number of stored metadata records. A family may have several.
func (f *FSM) MetadataCount() int { return f.replicated.metadata.view().Len() }

// FamilyMetadata returns the distinct metadata of one metric family, newest last.
func (f *FSM) FamilyMetadata(family string) []metadata.Metadata {
	x := &f.replicated.metadata
	x.mu.RLock()
	defer x.mu.RUnlock()
	return families.Lookup(x.old, x.young, family)
}

// SeriesMetadata returns the newest metadata of the family that a metric name belongs to.
func (f *FSM) SeriesMetadata(name string) (_ metadata.Metadata, found bool) {
	if m, ok := reportMetadata[name]; ok {
		return m, true
	}
	return f.replicated.metadata.lookup(name)
}

// reportMetadata is what Prometheus sends by remote write for the series that it adds to a scrape. It
// is not stored, because Prometheus's metadata API omits it.
var reportMetadata = map[string]metadata.Metadata{
	"up": gaugeOf("targets", "Health of the scrape target. 1 means the target is healthy, 0 if the scrape failed."),

	"scrape_duration_seconds":               gaugeOf("seconds", "Duration of the last scrape in seconds."),
	"scrape_samples_scraped":                gaugeOf("samples", "Number of samples last scraped."),
	"scrape_samples_post_metric_relabeling": gaugeOf("samples", "Number of samples remaining after metric relabeling was applied."),
	"scrape_series_added":                   gaugeOf("series", "Number of series in the last scrape."),
	"scrape_timeout_seconds":                gaugeOf("seconds", "The configured scrape timeout for a target."),
	"scrape_sample_limit":                   gaugeOf("samples", "The configured sample limit for a target. Returns zero if there is no limit configured."),
	"scrape_body_size_bytes": gaugeOf("bytes", "The uncompressed size of the last scrape response, if successful. "+
		"Scrapes failing because body_size_limit is exceeded report -1, other scrape failures report 0."),
}

func gaugeOf(unit, help string) metadata.Metadata {
	return metadata.Metadata{Type: model.MetricTypeGauge, Unit: unit, Help: help}
}

// familySuffixes lists the suffixes that series add to the name of their metric family, and the
// metric types that use each.
var familySuffixes = []struct {
	suffix string
	types  []model.MetricType
}{
	{"_bucket", []model.MetricType{model.MetricTypeHistogram, model.MetricTypeGaugeHistogram}},
	{"_sum", []model.MetricType{model.MetricTypeHistogram, model.MetricTypeSummary}},
	{"_count", []model.MetricType{model.MetricTypeHistogram, model.MetricTypeSummary}},
	{"_gsum", []model.MetricType{model.MetricTypeGaugeHistogram}},
	{"_gcount", []model.MetricType{model.MetricTypeGaugeHistogram}},
	{"_total", []model.MetricType{model.MetricTypeCounter}},
	{"_info", []model.MetricType{model.MetricTypeInfo}},
}

// lookup returns the newest metadata of the family that metric belongs to.
func (x *metadataMap) lookup(metric string) (metadata.Metadata, bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if list := families.Lookup(x.old, x.young, metric); len(list) > 0 {
		return list[len(list)-1], true
	}
	for _, f := range familySuffixes {
		family, ok := strings.CutSuffix(metric, f.suffix)
		if !ok {
			continue
		}
		for _, m := range slices.Backward(families.Lookup(x.old, x.young, family)) {
			if slices.Contains(f.types, m.Type) {
				return m, true
			}
		}
	}
	return metadata.Metadata{}, false
}
