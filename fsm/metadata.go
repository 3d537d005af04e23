// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/metadata"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	// metadataTTL is the minimum time for which metadata is kept after it was written, in
	// milliseconds of sample time. Metadata that clients keep sending is written once per period,
	// and metadata that they stop sending expires within two periods.
	metadataTTL = minHorizon
	// maxMetadata limits the bytes of names, units and help texts that are written per period,
	// which is enough for several hundred thousand metric families. Metadata beyond the limit is
	// not written to the log.
	maxMetadata = 64 << 20
	// maxPerFamily limits the distinct metadata of one family. Targets may disagree, but more than
	// a few variants indicate a source that generates them.
	maxPerFamily = 8
)

// metadataMap holds the type, unit and help text of metric families, as derived from the log. It
// keeps two generations: writes go to the young one, which replaces the old one once per
// metadataTTL.
type metadataMap struct {
	// changes is incremented whenever the contents change.
	changes atomic.Uint64

	since int64 // Start of the young generation. Used only by the apply goroutine.

	// mu protects the fields below.
	mu    sync.RWMutex
	known snapshot.Generations
	bytes int // Size of known.Young.
}

// wants reports whether writing m to the log would add it to the young generation. It is safe for
// concurrent use.
func (x *metadataMap) wants(family string, m metadata.Metadata) bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.wantsLocked(entry.Metadata{Family: family, Metadata: m})
}

func (x *metadataMap) wantsLocked(m entry.Metadata) bool {
	known := x.known.Young[m.Family]
	return len(known) < maxPerFamily && x.bytes+metadataSize(m) <= maxMetadata && !slices.Contains(known, m.Metadata)
}

func metadataSize(m entry.Metadata) int {
	return len(m.Family) + len(m.Type) + len(m.Unit) + len(m.Help)
}

// merge adds the metadata that is new and within the limits. It must be called from the apply
// goroutine.
func (x *metadataMap) merge(ms []entry.Metadata) {
	if len(ms) == 0 {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mergeLocked(ms)
}

func (x *metadataMap) mergeLocked(ms []entry.Metadata) {
	for _, m := range ms {
		if x.wantsLocked(m) {
			x.known.Young[m.Family] = append(slices.Clip(x.known.Young[m.Family]), m.Metadata)
			x.bytes += metadataSize(m)
			x.changes.Add(1)
		}
	}
}

// expire starts a new generation if metadataTTL has passed. now is the newest sample timestamp. It
// must be called from the apply goroutine.
func (x *metadataMap) expire(now int64) {
	if x.since == storage.NoTime {
		x.since = now
	}
	if now == storage.NoTime || now-x.since < metadataTTL {
		return
	}
	x.since = now
	x.mu.Lock()
	defer x.mu.Unlock()
	x.known.Young, x.known.Old, x.bytes = snapshot.Families{}, x.known.Young, 0
	x.changes.Add(1)
}

func (x *metadataMap) copy() snapshot.Generations {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return snapshot.Generations{Old: maps.Clone(x.known.Old), Young: maps.Clone(x.known.Young)}
}

// reset atomically replaces the contents with those of a snapshot. It must be called from the apply
// goroutine.
func (x *metadataMap) reset(since int64, g snapshot.Generations) {
	x.since = since
	x.mu.Lock()
	defer x.mu.Unlock()
	x.known.Young = snapshot.Families{}
	for _, fs := range []snapshot.Families{g.Old, g.Young} {
		x.known.Old, x.known.Young, x.bytes = x.known.Young, snapshot.Families{}, 0
		x.mergeLocked(fs.List())
	}
	x.changes.Add(1)
}

// MetricMetadata returns the distinct metadata of each metric family. The caller owns the map, but
// must not modify the slices.
func (f *FSM) MetricMetadata() map[string][]metadata.Metadata { return f.metadata.copy().All() }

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
	if list := x.known.Of(metric); len(list) > 0 {
		return list[len(list)-1], true
	}
	for _, f := range familySuffixes {
		family, ok := strings.CutSuffix(metric, f.suffix)
		if !ok {
			continue
		}
		for _, m := range slices.Backward(x.known.Of(family)) {
			if slices.Contains(f.types, m.Type) {
				return m, true
			}
		}
	}
	return metadata.Metadata{}, false
}
