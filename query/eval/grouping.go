// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"bytes"
	"hash/maphash"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// metadataLabels are ignored when series are grouped or matched by all other labels.
var metadataLabels = []string{model.MetricNameLabel, model.MetricTypeLabel, model.MetricUnitLabel}

var groupSeed = maphash.MakeSeed()

// grouping numbers label sets by some of their labels, in the order of first appearance. It has its
// own hash table, because building a map costs a small query more than its arithmetic.
type grouping struct {
	names []string // sorted
	only  bool     // whether names lists the labels to compare, or those to ignore
	arena *seriesutil.Arena

	keys    [][]byte // of each group
	slots   []int32  // open addressing; the index of a group plus 1, or 0 if free
	key     []byte   // of the latest lookup
	unused  []byte   // memory for further keys
	builder labels.ScratchBuilder
}

// newGrouping returns the grouping of a by, without, on or ignoring clause.
func (e *evaluator) newGrouping(names []string, only bool) *grouping {
	if names = slices.Clone(names); !only {
		names = append(names, metadataLabels...)
	}
	slices.Sort(names)
	return &grouping{names: names, only: only, arena: e.scratch}
}

// lookup returns the slot for ls, after making sure that one more group fits.
func (g *grouping) lookup(ls labels.Labels) *int32 {
	if 2*len(g.keys) >= len(g.slots) {
		g.slots = seriesutil.Make[int32](g.arena, max(128, 4*len(g.slots)))
		for i, key := range g.keys {
			*g.slot(key) = int32(i + 1)
		}
	}
	switch g.key = seriesutil.Grow(g.arena, g.key[:0], int(ls.ByteSize())); {
	case g.only && len(g.names) == 0: // Reading the labels would cost a cache miss.
	case g.only:
		g.key = ls.BytesWithLabels(g.key, g.names...)
	case len(g.names) == 0:
		g.key = ls.Bytes(g.key)
	default:
		g.key = ls.BytesWithoutLabels(g.key, g.names...)
	}
	return g.slot(g.key)
}

func (g *grouping) slot(key []byte) *int32 {
	for i := maphash.Bytes(groupSeed, key); ; i++ {
		slot := &g.slots[i&uint64(len(g.slots)-1)]
		if *slot == 0 || bytes.Equal(g.keys[*slot-1], key) {
			return slot
		}
	}
}

// find returns the group of ls, if it has been added.
func (g *grouping) find(ls labels.Labels) (index int, found bool) {
	index = int(*g.lookup(ls)) - 1
	return index, index >= 0
}

// groupOf returns the element of groups for ls. It appends a zero element for a new group.
func groupOf[T any](g *grouping, groups *[]T, ls labels.Labels) (group *T, isNew bool) {
	const keyBatchBytes = 1 << 10
	slot := g.lookup(ls)
	isNew = *slot == 0
	if isNew {
		key := seriesutil.Take(g.arena, &g.unused, len(g.key), keyBatchBytes)
		copy(key, g.key)
		g.keys, *groups = seriesutil.Append(g.arena, g.keys, key), seriesutil.Append(g.arena, *groups, *new(T))
		*slot = int32(len(g.keys))
	}
	return &(*groups)[*slot-1], isNew
}

// labelsOf returns the labels that ls shares with its group.
func (g *grouping) labelsOf(ls labels.Labels) labels.Labels {
	g.builder.Reset()
	ls.Range(func(l labels.Label) {
		if l.Value != "" && slices.Contains(g.names, l.Name) == g.only {
			g.builder.Add(l.Name, l.Value)
		}
	})
	return g.builder.Labels()
}
