// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"iter"
	"slices"

	"github.com/prometheus/prometheus/model/metadata"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// MetadataSource provides the metadata of a State without copying it. All sequences can be iterated
// repeatedly.
type MetadataSource interface {
	// Lists returns the metadata of each generation. The metadata of a family is ordered by age.
	Lists() (old, young iter.Seq[entry.Metadata])
	// Sorted returns the families in the order of their names. See Generations.Of.
	Sorted() iter.Seq2[string, []metadata.Metadata]
}

// ExemplarSource provides the exemplars of a State without copying them.
type ExemplarSource interface {
	Len() int
	// All returns the exemplars, oldest first.
	All() iter.Seq[Exemplar]
}

// SeriesSource provides the series of a State without copying them.
type SeriesSource interface {
	// From returns the series whose ID is at least id, sorted by ID.
	From(id uint64) iter.Seq[Series]
}

// AllMetadata returns s.MetadataSource if it is set, and otherwise s.Metadata.
func (s *State) AllMetadata() MetadataSource {
	if s.MetadataSource != nil {
		return s.MetadataSource
	}
	return s.Metadata
}

// AllExemplars returns s.ExemplarSource if it is set, and otherwise s.Exemplars.
func (s *State) AllExemplars() ExemplarSource {
	if s.ExemplarSource != nil {
		return s.ExemplarSource
	}
	return exemplarList(s.Exemplars)
}

type exemplarList []Exemplar

func (l exemplarList) Len() int                { return len(l) }
func (l exemplarList) All() iter.Seq[Exemplar] { return slices.Values(l) }

// Sinks receive the large tables of a state file row by row.
type Sinks struct {
	Series func(Series)
	// Exemplar is called after all series. If it is nil, State.Exemplars is filled.
	Exemplar func(Exemplar)
	// Generation is called at the start of each generation of metadata, old before young, and
	// returns the sink for that generation. If it is nil, State.Metadata is filled.
	Generation func() func(entry.Metadata)

	labels *LabelReader // If nil, series whose labels are in segments are passed on without them.
}

// withDefaults replaces the missing sinks with ones that fill s.
func (to Sinks) withDefaults(s *State) Sinks {
	if to.Exemplar == nil {
		to.Exemplar = func(x Exemplar) { s.Exemplars = append(s.Exemplars, x) }
	}
	if to.Generation == nil {
		to.Generation = func() func(entry.Metadata) {
			young := Families{}
			s.Metadata = Generations{Old: s.Metadata.Young, Young: young}
			return func(m entry.Metadata) { young[m.Family] = append(young[m.Family], m.Metadata) }
		}
	}
	return to
}
