// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockdedup

import (
	"cmp"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// join walks through the sorted series sets of all replicas in step.
type join struct {
	sets  []storage.SeriesSet
	heads []storage.Series // The next series of each set, or nil if the set is exhausted.
	err   error
}

func newJoin(sets []storage.SeriesSet) *join {
	j := &join{sets: sets, heads: make([]storage.Series, len(sets))}
	for i := range sets {
		j.advance(i)
	}
	return j
}

func (j *join) advance(i int) {
	if j.sets[i].Next() {
		j.heads[i] = j.sets[i].At()
	} else {
		j.heads[i], j.err = nil, cmp.Or(j.err, j.sets[i].Err())
	}
}

// next returns the next series that a replica with the number first or higher has, with its copies
// in all replicas. It returns nil at the end and after an error.
func (j *join) next(first int) *member {
	var least storage.Series
	for _, s := range j.heads[first:] {
		if s != nil && (least == nil || labels.Compare(s.Labels(), least.Labels()) < 0) {
			least = s
		}
	}
	if least == nil {
		return nil
	}
	m := &member{labels: least.Labels(), copies: make([]storage.Series, len(j.sets))}
	for i := range j.heads {
		for i < first && j.heads[i] != nil && labels.Compare(j.heads[i].Labels(), m.labels) < 0 {
			j.advance(i)
		}
		if s := j.heads[i]; s != nil && labels.Equal(s.Labels(), m.labels) {
			m.copies[i] = s
			j.advance(i)
		}
	}
	if j.err != nil {
		return nil
	}
	return m
}

func (j *join) warnings() (all annotations.Annotations) {
	for _, s := range j.sets {
		all.Merge(s.Warnings())
	}
	return all
}
