// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package families stores the type, unit and help text of metric families compactly, with snapshots
// that copy almost nothing.
package families

import (
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/metadata"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// These limits are part of the rules for applying a log entry, so they must never change.
const (
	// MaxMetadataText limits the total size of the names, types, units and help texts of a
	// generation.
	MaxMetadataText = 64 << 20
	// MaxPerFamily limits the distinct metadata of one family. Targets may disagree, but more than
	// a few variants indicate a source that generates them.
	MaxPerFamily = 8
)

// recordBytes is the average overhead of the two records that metadata needs at most.
const recordBytes = 28

// Generation holds the metadata that was written during one period. The zero value is empty.
// Add must not be called concurrently with any other method.
type Generation struct {
	// descriptions holds each distinct combination of type, unit and help text once, because
	// generated families usually share one.
	descriptions multimap
	names        multimap // Maps a family to positions in descriptions.
	text         int      // Counts toward MaxMetadataText.
}

func textSize(m entry.Metadata) int { return len(m.Family) + len(m.Type) + len(m.Unit) + len(m.Help) }

// Cost returns the memory that m needs if it shares nothing with other metadata.
func Cost(m entry.Metadata) int64 { return int64(textSize(m)) + recordBytes }

// Bytes returns the memory that g holds.
func (g *Generation) Bytes() int64 { return g.descriptions.bytes() + g.names.bytes() }

// Accepts reports whether m is new and within the limits.
func (g *Generation) Accepts(m entry.Metadata) bool {
	n := 0
	for _, p := range g.names.find(m.Family) {
		if n++; description(g.descriptions.chunks, p) == m.Metadata {
			return false
		}
	}
	return n < MaxPerFamily && g.text+textSize(m) <= MaxMetadataText
}

// Add adds m if g accepts it, and reports whether it did.
func (g *Generation) Add(m entry.Metadata) bool {
	if !g.Accepts(m) {
		return false
	}
	g.names.add(m.Family, g.intern(m.Metadata))
	g.text += textSize(m)
	return true
}

func (g *Generation) intern(m metadata.Metadata) position {
	key := string(entry.AppendString(entry.AppendString(nil, string(m.Type)), m.Unit)) + m.Help
	for p := range g.descriptions.find(key) {
		return p
	}
	return g.descriptions.add(key, 0)
}

func description(c recordChunks, p position) metadata.Metadata {
	typ, rest := cutString(c.key(p))
	unit, help := cutString(rest)
	return metadata.Metadata{Type: model.MetricType(typ), Unit: unit, Help: help}
}

// Lookup returns the distinct metadata of a family in both generations, newest last.
func Lookup(old, young *Generation, family string) (list []metadata.Metadata) {
	for _, g := range []*Generation{old, young} {
		for _, p := range g.names.find(family) {
			list = appendNewest(list, description(g.descriptions.chunks, p))
		}
	}
	return list
}

// appendNewest appends m to list, or moves it to the end.
func appendNewest(list []metadata.Metadata, m metadata.Metadata) []metadata.Metadata {
	if i := slices.Index(list, m); i >= 0 {
		list = slices.Delete(list, i, i+1)
	}
	return append(list, m)
}
