// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockdedup

import (
	"context"
	"errors"
	"math"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// minConflicts is the number of conflicts in one series that cannot be a coincidence.
const minConflicts = 3

// Comparison describes how new samples relate to the stored ones.
type Comparison struct {
	// Shared is the number of new samples whose series has a stored sample at the same timestamp.
	Shared uint64
	// Alternating reports that new and stored samples repeatedly alternate in some series. Imported
	// samples with another interval can do that, as well as those of a second replica.
	Alternating bool
	// Conflicting reports that some series repeatedly has other values at the same timestamps.
	Conflicting bool
	// Proof names a series that two different servers must have recorded, or is empty. That is the
	// case if both have scraped its target, or if it is a counter that increases in each source but
	// keeps going back in their union.
	Proof string
}

// Compare compares two sorted series sets.
func Compare(ctx context.Context, existing, added storage.SeriesSet) (c Comparison, err error) {
	j := newJoin([]storage.SeriesSet{existing, added})
	for m := j.next(stored + 1); m != nil && j.err == nil; m = j.next(stored + 1) {
		if m.copies[stored] != nil {
			err = c.add(m)
		}
		if err = errors.Join(err, progress.Advance(ctx)); err != nil || j.heads[stored] == nil {
			return c, err
		}
	}
	return c, j.err
}

// trend counts how the values of one source change.
type trend struct {
	last                  float64
	samples, rises, drops int
}

func (t *trend) add(v float64) {
	switch {
	case math.IsNaN(v):
		return
	case t.samples > 0 && v > t.last:
		t.rises++
	case t.samples > 0 && v < t.last:
		t.drops++
	}
	t.last, t.samples = v, t.samples+1
}

// add compares the two copies of a series.
func (c *Comparison) add(m *member) error {
	name := m.labels.Get(model.MetricNameLabel)
	counter := isCounterName(name)
	old, added := newCursor(m.copies[stored], math.MinInt64), newCursor(m.copies[stored+1], math.MinInt64)
	var ofOld, ofAdded, union trend
	alternations := 0 // New samples that follow a stored one, which in turn follows a new one.
	conflicts := 0
	started, afterOld := false, false
	for added.valid && (old.valid || afterOld) {
		if old.valid && old.head.t < added.head.t {
			ofOld.add(old.head.v)
			union.add(old.head.v)
			afterOld = started
			old.next()
			continue
		}
		if afterOld {
			alternations++
		}
		counter, started, afterOld = counter || added.cumulative, true, false
		ofAdded.add(added.head.v)
		if old.valid && old.head.t == added.head.t {
			c.Shared++
			if math.Float64bits(old.head.v) != math.Float64bits(added.head.v) {
				conflicts++
			}
			ofOld.add(old.head.v)
			union.add(old.head.v)
			old.next()
		} else {
			union.add(added.head.v)
		}
		added.next()
	}
	c.Conflicting = c.Conflicting || conflicts >= minConflicts
	// A real reset is a drop in both sources, and up to three in their union.
	goesBack := counter && min(ofOld.rises, ofAdded.rises) >= minConflicts && union.drops >= minConflicts+3*(ofOld.drops+ofAdded.drops)
	if alternations >= minConflicts && union.samples-ofOld.samples >= minConflicts {
		if c.Alternating = true; c.Proof == "" && (goesBack || name == "scrape_duration_seconds") {
			c.Proof = m.labels.String()
		}
	}
	return errors.Join(old.it.Err(), added.it.Err())
}
