// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"iter"
	"slices"

	"github.com/prometheus/prometheus/model/metadata"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Families maps the name of a metric family to its distinct metadata, newest last. The slices are
// replaced, but never modified in place.
type Families map[string][]metadata.Metadata

// Generations holds metadata in two generations, by the time at which it was last written.
type Generations struct{ Old, Young Families }

// Of returns the distinct metadata of a family from both generations, newest last.
func (g Generations) Of(family string) []metadata.Metadata {
	old, young := g.Old[family], g.Young[family]
	switch {
	case len(old) == 0:
		return young
	case len(young) == 0:
		return old
	}
	old = slices.DeleteFunc(slices.Clone(old), func(m metadata.Metadata) bool { return slices.Contains(young, m) })
	return append(old, young...)
}

// All returns the metadata of all families.
func (g Generations) All() Families {
	out := make(Families, len(g.Old)+len(g.Young))
	for _, fs := range []Families{g.Old, g.Young} {
		for family := range fs {
			out[family] = g.Of(family)
		}
	}
	return out
}

// Lists implements MetadataSource.
func (g Generations) Lists() (old, young iter.Seq[entry.Metadata]) {
	return slices.Values(g.Old.List()), slices.Values(g.Young.List())
}

// Sorted implements MetadataSource.
func (g Generations) Sorted() iter.Seq2[string, []metadata.Metadata] {
	all := g.All()
	return func(yield func(string, []metadata.Metadata) bool) {
		for _, family := range entry.SortedKeys(all) {
			if !yield(family, all[family]) {
				return
			}
		}
	}
}

// List returns all metadata as a flat list. The order of the families is unspecified.
func (fs Families) List() (out []entry.Metadata) {
	for family, list := range fs {
		for _, m := range list {
			out = append(out, entry.Metadata{Family: family, Metadata: m})
		}
	}
	return out
}
