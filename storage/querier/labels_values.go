// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"cmp"
	"slices"
	"sort"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

const (
	// batchGrowth is the factor by which a lookup lists more values if it has not reached its limit.
	batchGrowth = 32
	// maxMismatches is by how many the witnesses that do not match may outnumber those that do.
	maxMismatches = 16
	// matchesPerValue is the number of matching series that cost as much to list as a witness or a
	// cursor costs.
	matchesPerValue = 32
	// manyValues is the number of values from which their witnesses cost more than most matchers.
	manyValues = 256
)

// addValues adds the values of a label that match own. It goes through them in ascending batches, so
// that it can stop at the limit.
func (s *labelSearch) addValues(name string, own []*labels.Matcher) error {
	last := "" // The highest value of the previous batch.
	for n := s.result.limit; ; n *= batchGrowth {
		values, err := s.listValues(name, n, true)
		if err != nil || len(values) == 0 {
			return err
		}
		// The values are not skipped by position, because a memtable may have gained some.
		first := sort.Search(len(values), func(i int) bool { return values[i] > last })
		last = values[len(values)-1]
		if err := s.addBatch(name, values, first, own); err != nil {
			return err
		}
		if len(values) < n || s.result.isCompleteAt(last) {
			return nil
		}
	}
}

// addBatch adds values from listed[first:], which it overwrites. listed holds the lowest values.
func (s *labelSearch) addBatch(name string, listed []string, first int, own []*labels.Matcher) error {
	var inRange func(int, string) (has, known bool)
	tester, canTest := s.Index.(seriesutil.RangeTester)
	if canTest && len(s.matchers) == 0 && s.Gone == nil && !s.allInRange() {
		inRange = tester.RangeTest(name, len(listed), s.mint, s.maxt, s.sampleTime)
	}
	if err := s.step(len(listed) - first); err != nil {
		return err
	}
	// Unwanted values are blanked rather than removed, because inRange needs the positions.
	s.result.blankKnown(listed[first:])
	var present, undecided []string
	if inRange != nil {
		present = listed[:0]
	} else {
		undecided = listed[:0]
	}
	for i := first; i < len(listed); i++ {
		if i%yieldInterval == yieldInterval-1 {
			if err := s.step(yieldInterval); err != nil {
				return err
			}
		}
		value := listed[i]
		if value == "" || !matchesAll(own, value) {
			continue
		}
		var has, known bool
		if inRange != nil {
			has, known = inRange(i, value)
		}
		if has {
			present = append(present, value)
		} else if !known {
			undecided = append(undecided, value)
		}
	}
	if inRange != nil {
		if err := cmp.Or(s.reserve(cap(undecided), stringBytes), s.result.add(present, s.Mapped)); err != nil {
			return err
		}
	}
	present, err := s.presentValues(name, undecided)
	if err != nil {
		return err
	}
	return s.result.add(present, s.Mapped)
}

func matchesAll(ms []*labels.Matcher, value string) bool {
	for _, m := range ms {
		if !m.Matches(value) {
			return false
		}
	}
	return true
}

// presentValues filters values in place, and returns those of matching series with a sample in the
// range. values must be sorted unless there are no matchers and the source is a memtable.
func (s *labelSearch) presentValues(name string, values []string) ([]string, error) {
	if len(values) == 0 || len(s.matchers) == 0 && s.allInRange() {
		return values, nil
	}
	present := make([]bool, len(values))
	err := s.markValues(name, values, present)
	return keepPresent(values, present), err
}

// markValues chooses the cheapest way to mark the values, by the number of matching series.
func (s *labelSearch) markValues(name string, values []string, present []bool) error {
	if len(values) >= manyValues {
		done, err := s.markIfFewMatch(name, values, present, len(values))
		if done || err != nil {
			return err
		}
	}
	found, err := s.markByWitness(name, values, present)
	if err != nil || found == len(values) {
		return err
	}
	done, err := s.markIfFewMatch(name, values, present, len(values)-found)
	if done || err != nil {
		return err
	}
	return s.markByCursors(name, values, present)
}

// markIfFewMatch marks the values unless the matching series far outnumber the unmarked values, and
// reports whether it has done so.
func (s *labelSearch) markIfFewMatch(name string, values []string, present []bool, unmarked int) (bool, error) {
	if len(s.matchers) == 0 {
		return false, nil
	}
	few := matchesPerValue * unmarked
	if s.prober == nil {
		few = seriesPerCursor * unmarked
	}
	if err := s.match(few); err != nil || len(s.matched) >= few {
		return false, err
	}
	if s.prober == nil || seriesPerCursor*len(s.matched) < unmarked {
		return true, s.markBySeries(name, values, present)
	}
	return true, s.markByLists(name, values, present)
}

// markByWitness tests one series per value, and returns the number of values that it has marked.
// That decides nearly all values if the selector is broad. It gives up early if it is not.
func (s *labelSearch) markByWitness(name string, values []string, present []bool) (found int, _ error) {
	if s.prober == nil {
		return 0, nil
	}
	witness, mismatches := s.prober.Witnesses(name), 0
	for i := 0; i < len(values) && mismatches < found+maxMismatches; i++ {
		ref := witness(values[i])
		matches, err := s.matches(ref)
		if err != nil {
			return 0, err
		}
		if !matches {
			mismatches++
			continue
		}
		if present[i], err = s.hasSample(ref); err != nil {
			return 0, err
		}
		if present[i] {
			found++
		}
	}
	return found, nil
}

func (s *labelSearch) matches(ref storage.SeriesRef) (bool, error) {
	if ref == 0 || len(s.matchers) == 0 {
		return ref != 0, s.step(1)
	}
	ls, err := s.labelsOf(ref)
	return labels.Selector(s.matchers).Matches(ls), err
}

// markBySeries decodes all matching series, which is the cheapest way if they are few.
func (s *labelSearch) markBySeries(name string, values []string, present []bool) error {
	p := s.prefetched(s.matched)
	for p.Next() {
		ls, err := s.labelsOf(p.At())
		if err != nil {
			return err
		}
		i, wanted := slices.BinarySearch(values, ls.Get(name))
		if wanted && !present[i] {
			if present[i], err = s.hasSample(p.At()); err != nil {
				return err
			}
		}
	}
	return p.Err()
}

// markByLists intersects the postings of each value with s.matched, which must be complete.
func (s *labelSearch) markByLists(name string, values []string, present []bool) error {
	postingsOf := s.prober.ValuePostings(name)
	for i, value := range values {
		if present[i] {
			continue
		}
		p := postingsOf(value)
		for rest := s.matched; len(rest) > 0 && !present[i] && p.Seek(rest[0]); {
			at, matches := slices.BinarySearch(rest, p.At())
			rest = rest[at:]
			var err error
			if matches {
				rest = rest[1:]
				present[i], err = s.hasSample(p.At())
			}
			if err := cmp.Or(err, s.step(1)); err != nil {
				return err
			}
		}
		if err := cmp.Or(p.Err(), s.step(1)); err != nil {
			return err
		}
	}
	return nil
}

func (s *labelSearch) markByCursors(name string, values []string, present []bool) error {
	cursors, err := s.appendCursors(nil, name, values, func(i int) *bool { return &present[i] })
	if err != nil {
		return err
	}
	return s.intersect(cursors)
}
