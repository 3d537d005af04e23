// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// sampledSeries is the number of series that are decoded first, to find the names that most of the
// matching series have. Those labels tend to have the most values.
const sampledSeries = 32

// addNames adds the label names of the matching series.
func (s *labelSearch) addNames() error {
	names, exact, err := s.candidateNames()
	if err != nil {
		return err
	}
	names = s.result.missing(names)
	if len(names) == 0 || exact {
		return s.result.add(names, s.Mapped)
	}
	present := make([]bool, len(names))
	if len(s.matchers) == 0 {
		err = s.markNamesInRange(names, present)
	} else {
		err = s.markMatchingNames(names, present)
	}
	if err != nil {
		return err
	}
	return s.result.add(keepPresent(names, present), s.Mapped)
}

// candidateNames returns sorted names that include those of the matching series, and whether all of
// them belong into the result.
//
// A present name is soon found, but it takes all matching series or all postings of a name to prove
// its absence. That proof does not depend on the time range, so the source caches it.
func (s *labelSearch) candidateNames() (_ []string, exact bool, _ error) {
	if len(s.matchers) == 0 || s.prober == nil {
		names, err := s.Index.LabelNames(s.ctx)
		return names, len(s.matchers) == 0 && s.allInRange(), err
	}
	cache, last := s.prober.NameCache()
	selector := fmt.Sprint(s.matchers)
	known := cache.Get(selector)
	if known.Through < last {
		names, err := s.Index.LabelNames(s.ctx)
		// A search that ends at the limit, or that has no name left to find, proves nothing.
		if err != nil || len(names) > s.result.limit || len(s.result.missing(slices.Clone(names))) == 0 {
			return names, false, err
		}
		known.Sorted, err = s.extendNames(known, names)
		if err != nil {
			return nil, false, err
		}
		known.Through = last
		cache.Put(selector, known)
	}
	return slices.Clone(known.Sorted), s.Mapped && s.allInRange(), nil
}

// extendNames returns the known names, and those of the later matching series. It overwrites all,
// which has the sorted names of the source.
func (s *labelSearch) extendNames(known seriesutil.MatchedNames, all []string) ([]string, error) {
	later := &labelSearch{indexScan: newIndexScan(s.ctx, s.Source, s.mint, s.maxt, s.matchers), result: s.result, after: known.Through}
	defer later.release()
	later.ignoresSamples = true
	present := make([]bool, len(all))
	for i, name := range all {
		_, present[i] = slices.BinarySearch(known.Sorted, name)
	}
	err := later.markMatchingNames(all, present)
	return slices.Clone(keepPresent(all, present)), err
}

func (s *labelSearch) markNamesInRange(names []string, present []bool) (err error) {
	for i, found := 0, 0; i < len(names) && found < s.result.limit; i++ {
		if present[i], err = s.hasValue(names[i]); err != nil {
			return err
		}
		if present[i] {
			found++
		}
	}
	return nil
}

// hasValue reports whether any series with the label has a sample in the range.
func (s *labelSearch) hasValue(name string) (bool, error) {
	for done, n := 0, 1; ; done, n = n, n*batchGrowth {
		values, err := s.listValues(name, n, false)
		if err != nil {
			return false, err
		}
		present, err := s.presentValues(name, values[done:])
		if err != nil || len(present) > 0 || len(values) < n {
			return len(present) > 0, err
		}
	}
}

// markNamesByWitness tests one series for each of the first values of the unmarked names.
func (s *labelSearch) markNamesByWitness(names []string, present []bool) error {
	const triedValues = 4
	for i := 0; i < len(names) && s.prober != nil; i++ {
		if present[i] {
			continue
		}
		values, err := s.listValues(names[i], triedValues, false)
		if err != nil {
			return err
		}
		found, err := s.markByWitness(names[i], values, make([]bool, len(values)))
		if err != nil {
			return err
		}
		present[i] = found > 0
	}
	return nil
}

// markMatchingNames decodes the first matching series, and tries a few witnesses for the names that
// those lack. For the rest, it either decodes all other series or intersects the postings of all
// values, whichever is less work.
func (s *labelSearch) markMatchingNames(names []string, present []bool) error {
	if err := s.match(sampledSeries); err != nil {
		return err
	}
	if err := s.markNamesOf(s.matched, names, present); err != nil || s.unread == nil || s.namesDecided(present) {
		return err
	}
	if err := s.markNamesByWitness(names, present); err != nil || s.namesDecided(present) {
		return err
	}
	if err := s.readMatches(math.MaxInt); err != nil {
		return err
	}
	values, affordable := make([][]string, len(names)), len(s.matched)/seriesPerCursor
	for i, name := range names {
		if present[i] {
			continue
		}
		listed, err := s.listValues(name, affordable, false)
		if err != nil {
			return err
		}
		values[i], affordable = listed, affordable-len(listed)
		if affordable == 0 {
			return s.markNamesOf(s.matched[sampledSeries:], names, present)
		}
	}
	var cursors []cursor
	for i, name := range names {
		var err error
		if cursors, err = s.appendCursors(cursors, name, values[i], func(int) *bool { return &present[i] }); err != nil {
			return err
		}
	}
	return s.intersect(cursors)
}

// namesDecided reports whether further series cannot change the result.
func (s *labelSearch) namesDecided(present []bool) bool {
	return !slices.Contains(present[:min(len(present), s.result.limit)], false)
}

// markNamesOf marks the names of the given series.
func (s *labelSearch) markNamesOf(refs []storage.SeriesRef, names []string, present []bool) error {
	if s.Mapped && s.allInRange() {
		return s.markNamesOfEntries(refs, names, present)
	}
	var known []string // Marked names by their position in earlier series, to avoid most searches.
	p := s.prefetched(refs)
	for p.Next() {
		ls, err := s.labelsOf(p.At())
		if err != nil {
			return err
		}
		var unmarked []int
		position := 0
		ls.Range(func(l labels.Label) {
			if position == len(known) {
				known = append(known, "")
			}
			if known[position] != l.Name {
				i, wanted := slices.BinarySearch(names, l.Name)
				if wanted && present[i] {
					known[position] = names[i]
				} else if wanted {
					unmarked = append(unmarked, i)
				}
			}
			position++
		})
		if len(unmarked) == 0 {
			continue
		}
		has, err := s.hasSample(p.At())
		for _, i := range unmarked {
			present[i] = has
		}
		if err != nil || s.namesDecided(present) {
			return err
		}
	}
	return p.Err()
}

// markNamesOfEntries is like markNamesOf for series that are known to have a sample. It does not
// decode their values.
func (s *labelSearch) markNamesOfEntries(refs []storage.SeriesRef, names []string, present []bool) error {
	for batch := range slices.Chunk(refs, 16*yieldInterval) {
		p := s.prefetched(batch)
		found, err := s.Index.LabelNamesFor(s.ctx, p)
		for _, name := range found {
			if i, wanted := slices.BinarySearch(names, name); wanted {
				present[i] = true
			}
		}
		if err := cmp.Or(err, p.Err(), s.step(len(batch))); err != nil || s.namesDecided(present) {
			return err
		}
	}
	return nil
}
