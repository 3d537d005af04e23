// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"context"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// labelResult is the result of a LabelLookup so far, and its memory reservation. Safe for
// concurrent use.
type labelResult struct {
	limit int              // math.MaxInt if there is none.
	read  *readbudget.Read // May be nil.

	mu     sync.Mutex
	sorted []string
	meter  *readbudget.Meter
	// The reservation follows the peak of the used bytes, so that each source reuses that of the
	// previous one.
	used, peak int64
	err        error // Why a reservation failed.
}

func newLabelResult(ctx context.Context, hints *storage.LabelHints) *labelResult {
	r := &labelResult{limit: math.MaxInt, read: readbudget.FromContext(ctx)}
	if hints != nil && hints.Limit > 0 {
		r.limit = hints.Limit
	}
	if r.read != nil {
		r.meter = r.read.NewMeter(ctx)
	}
	return r
}

func (r *labelResult) finish() ([]string, error) {
	if r.read != nil {
		r.read.ReleaseTurn()
	}
	if r.err != nil {
		return nil, r.err
	}
	return r.sorted, nil
}

// reserve blocks until the lookup may allocate that many more bytes.
func (r *labelResult) reserve(bytes int64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reserveLocked(bytes)
}

func (r *labelResult) reserveLocked(bytes int64) error {
	r.used += bytes
	if r.used > r.peak && r.meter != nil && r.err == nil {
		r.err = r.meter.Charge(r.used - r.peak)
		r.peak = r.used
	}
	return r.err
}

func (r *labelResult) release(bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used -= bytes
}

// isCompleteAt reports whether the limit excludes all strings that are greater than s.
func (r *labelResult) isCompleteAt(s string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.sorted) == r.limit && r.sorted[r.limit-1] <= s
}

// missing filters the sorted strings in place, and returns those that would change the result.
func (r *labelResult) missing(sorted []string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.missingLocked(sorted)
}

func (r *labelResult) missingLocked(sorted []string) []string {
	if len(r.sorted) == 0 {
		return sorted
	}
	r.blankKnownLocked(sorted)
	return slices.DeleteFunc(sorted, func(s string) bool { return s == "" })
}

// blankKnown replaces the sorted strings that would not change the result with "", which is neither
// a label name nor a value.
func (r *labelResult) blankKnown(sorted []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.blankKnownLocked(sorted)
}

func (r *labelResult) blankKnownLocked(sorted []string) {
	known := r.sorted
	for i, s := range sorted {
		if len(known) > 0 && known[0] == s { // Most sources have the same strings.
			sorted[i], known = "", known[1:]
			continue
		}
		if len(known) > 0 && known[0] < s {
			at, _ := slices.BinarySearch(known, s)
			known = known[at:]
		}
		switch {
		case len(known) == 0 && len(r.sorted) == r.limit:
			clear(sorted[i:])
			return
		case len(known) == 0:
			return
		case known[0] == s:
			sorted[i], known = "", known[1:]
		}
	}
}

// add merges sorted strings into the result, and takes ownership of the slice. The strings of
// a mapped source are copied, because they share their memory with unwanted ones.
func (r *labelResult) add(more []string, mapped bool) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	more = r.missingLocked(more) // Another source may have added some of them meanwhile.
	more = more[:min(len(more), r.limit)]
	if err := r.reserveLocked(readbudget.LabelBytes(more)); err != nil || len(more) == 0 {
		return err
	}
	if mapped {
		cloneStrings(more)
	}
	if r.sorted == nil && cap(more) <= 2*len(more) {
		r.sorted = more
	} else {
		r.sorted = seriesutil.Insert(r.sorted, more, strings.Compare)
	}
	if len(r.sorted) > r.limit {
		r.used -= readbudget.LabelBytes(r.sorted[r.limit:])
		r.sorted = slices.Delete(r.sorted, r.limit, len(r.sorted))
	}
	return nil
}

// stringsPerBuffer is the number of strings that share one allocation. It is small, because a single
// string keeps its buffer alive after the limit has displaced the others.
const stringsPerBuffer = 32

// cloneStrings replaces each string with a copy.
func cloneStrings(all []string) {
	for group := range slices.Chunk(all, stringsPerBuffer) {
		text := strings.Join(group, "")
		if len(text) == len(group[0]) { // Join does not copy a single string.
			text = strings.Clone(text)
		}
		for i, s := range group {
			group[i], text = text[:len(s)], text[len(s):]
		}
	}
}
