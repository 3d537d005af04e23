// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"cmp"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/scrape"
)

const (
	// metadataScrapes is for how many scrapes a target still lists a family that it no longer exposes.
	metadataScrapes = 10
	// metadataInterval is how often unchanged metadata is appended. That costs as much as the samples.
	metadataInterval = 2 * time.Minute
)

// families holds the metadata of a target by the name of the metric family.
type families map[string]metadata.Metadata

// comment is a HELP, TYPE or UNIT line.
type comment struct {
	kind          textparse.Entry
	family, value string
}

// applyTo returns m with the field that c sets.
func (c comment) applyTo(m metadata.Metadata) metadata.Metadata {
	if m.Type == "" {
		m.Type = model.MetricTypeUnknown
	}
	switch c.kind {
	case textparse.EntryHelp:
		m.Help = c.value
	case textparse.EntryType:
		m.Type = model.MetricType(c.value)
	case textparse.EntryUnit:
		m.Unit = c.value
	}
	return m
}

// applyComments makes the last family of h the current one. As in Prometheus, a field that h lacks keeps
// its value from an earlier header, which may be one of the same response.
func (p *pass) applyComments(h *header) {
	for i, c := range h.comments {
		if i == 0 || c.family != p.family {
			m, isChanged := p.changed[c.family]
			if !isChanged {
				m = p.before.families[c.family]
			}
			p.family, p.metadata = c.family, m
		}
		next := c.applyTo(p.metadata)
		if next == p.metadata {
			continue
		}
		if p.changed == nil {
			p.changed = families{}
		}
		p.metadata = next
		p.changed[c.family] = next
	}
}

// familiesOf returns the metadata after a response with the given lines, and records in c.absent the
// families that it lacks. It omits the expired ones if evict is set.
func (c *Cache) familiesOf(lines []line, before families, evict bool) families {
	next := make(families, len(before)-len(c.absent))
	for _, l := range lines {
		if l.header == nil {
			continue
		}
		for _, comment := range l.header.comments {
			m, repeated := next[comment.family]
			if !repeated {
				m = cloneMetadata(before[comment.family])
			}
			next[comment.family] = comment.applyTo(m)
		}
	}

	absent := map[string]uint64{}
	for family, m := range before {
		_, present := next[family]
		last := cmp.Or(c.absent[family], c.lastParsed)
		if !present && !(evict && c.isExpired(last)) {
			family = strings.Clone(family)
			next[family] = cloneMetadata(m)
			absent[family] = last
		}
	}
	c.absent = absent
	return next
}

// cloneMetadata returns a copy of m that does not keep the text of a header alive.
func cloneMetadata(m metadata.Metadata) metadata.Metadata {
	return metadata.Metadata{Type: model.MetricType(strings.Clone(string(m.Type))), Help: strings.Clone(m.Help), Unit: strings.Clone(m.Unit)}
}

// takeMetadataTurn reports whether the scrape at the given time must append all metadata. Stored metadata
// expires unless it is repeated. It may also have been lost, as long as some series are not stored.
func (c *Cache) takeMetadataTurn(at time.Time) bool {
	if c.unstored == 0 && at.Sub(c.repeatedAt).Abs() < metadataInterval {
		return false
	}
	c.repeatedAt = at
	return true
}

// repeatMetadata makes the next scrape append all metadata, because this one may not have stored it.
func (c *Cache) repeatMetadata() { c.repeatedAt = time.Time{} }

// isExpired reports whether a family that was last exposed in the given scrape is no longer listed.
func (c *Cache) isExpired(last uint64) bool { return c.scrapes-last > metadataScrapes }

func (c *Cache) hasExpiredFamily() bool {
	for _, last := range c.absent {
		if c.isExpired(last) {
			return true
		}
	}
	return false
}

// familySuffixes lists what the metrics of a family may add to its name.
var familySuffixes = map[model.MetricType][]string{
	model.MetricTypeCounter:        {"_total"},
	model.MetricTypeInfo:           {"_info"},
	model.MetricTypeSummary:        {"_sum", "_count"},
	model.MetricTypeHistogram:      {"_bucket", "_sum", "_count"},
	model.MetricTypeGaugeHistogram: {"_bucket", "_gsum", "_gcount"},
}

// belongsTo reports whether a metric is part of a family. It may not be although it follows the
// family's comments, because comments are optional.
func belongsTo(metric, family string, typ model.MetricType) bool {
	if !strings.HasPrefix(metric, family) {
		return false
	}
	if typ == model.MetricTypeGauge { // The most common type needs no lookup.
		return metric == family
	}
	suffixes := familySuffixes[typ]
	if typ == model.MetricTypeCounter || typ == model.MetricTypeInfo {
		family = strings.TrimSuffix(family, suffixes[0]) // The text format includes it in the name.
	}
	for _, suffix := range suffixes {
		stem, found := strings.CutSuffix(metric, suffix)
		if found {
			return stem == family
		}
	}
	return metric == family
}

var _ scrape.MetricMetadataStore = (*Cache)(nil)

// GetMetadata implements scrape.MetricMetadataStore. Like the other methods of that interface, it is
// safe for concurrent use.
func (c *Cache) GetMetadata(family string) (scrape.MetricMetadata, bool) {
	m, found := c.layout.Load().families[family]
	if !found {
		return scrape.MetricMetadata{}, false
	}
	return listed(family, m), true
}

// ListMetadata implements scrape.MetricMetadataStore.
func (c *Cache) ListMetadata() []scrape.MetricMetadata {
	all := c.layout.Load().families
	list := make([]scrape.MetricMetadata, 0, len(all))
	for family, m := range all {
		list = append(list, listed(family, m))
	}
	return list
}

func listed(family string, m metadata.Metadata) scrape.MetricMetadata {
	return scrape.MetricMetadata{MetricFamily: family, Type: m.Type, Help: m.Help, Unit: m.Unit}
}

// LengthMetadata implements scrape.MetricMetadataStore.
func (c *Cache) LengthMetadata() int { return len(c.layout.Load().families) }

// SizeMetadata implements scrape.MetricMetadataStore.
func (c *Cache) SizeMetadata() int { return c.layout.Load().metadataText }
