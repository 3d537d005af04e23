// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package families

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/metadata"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// View is an immutable snapshot of two generations. It implements snapshot.MetadataSource.
type View struct{ old, young frozen }

// NewView returns a snapshot of the generations. It shares their text.
func NewView(old, young *Generation) View {
	return View{old.freeze(), young.freeze()}
}

type frozen struct {
	descriptions, names recordChunks
	len                 int
}

func (g *Generation) freeze() frozen {
	return frozen{slices.Clone(g.descriptions.chunks), slices.Clone(g.names.chunks), g.names.len}
}

func (f frozen) at(p position) entry.Metadata {
	family, value, _ := f.names.record(p)
	return entry.Metadata{Family: family, Metadata: description(f.descriptions, value)}
}

func (f frozen) all(yield func(entry.Metadata) bool) {
	for p := range f.names.positions() {
		if !yield(f.at(p)) {
			return
		}
	}
}

// sorted returns the positions of all records, ordered by family and then by age.
func (f frozen) sorted() []position {
	ps := slices.AppendSeq(make([]position, 0, f.len), f.names.positions())
	slices.SortFunc(ps, func(a, b position) int {
		return cmp.Or(strings.Compare(f.names.key(a), f.names.key(b)), cmp.Compare(a, b))
	})
	return ps
}

// Len returns the number of records in both generations.
func (v View) Len() int { return v.old.len + v.young.len }

// Lists returns the metadata of each generation. The metadata of a family is ordered by age.
func (v View) Lists() (old, young iter.Seq[entry.Metadata]) { return v.old.all, v.young.all }

// Sorted returns the families in the order of their names, each with its distinct metadata, newest
// last. The sequence holds 4 bytes per record and can be iterated repeatedly.
func (v View) Sorted() iter.Seq2[string, []metadata.Metadata] {
	sortedOld, sortedYoung := v.old.sorted(), v.young.sorted()
	return func(yield func(string, []metadata.Metadata) bool) {
		for old, young := sortedOld, sortedYoung; len(old)+len(young) > 0; {
			var family string
			if len(young) == 0 || len(old) > 0 && v.old.names.key(old[0]) < v.young.names.key(young[0]) {
				family = v.old.names.key(old[0])
			} else {
				family = v.young.names.key(young[0])
			}
			var list []metadata.Metadata
			list, old = v.old.take(list, old, family)
			list, young = v.young.take(list, young, family)
			if !yield(family, list) {
				return
			}
		}
	}
}

// take moves the leading records of ps that belong to family to list.
func (f frozen) take(list []metadata.Metadata, ps []position, family string) ([]metadata.Metadata, []position) {
	for ; len(ps) > 0 && f.names.key(ps[0]) == family; ps = ps[1:] {
		list = appendNewest(list, f.at(ps[0]).Metadata)
	}
	return list, ps
}
