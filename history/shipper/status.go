// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/compaction"
	"github.com/deucaliondb/deucalion/storage/gaps"
)

// localRanges returns the time ranges for which this node may have samples, with a granularity of
// two hours.
func localRanges(f *fsm.FSM) []protocol.TimeRange {
	first, _ := f.StartTime() // StartTime never fails.
	all := make([]protocol.TimeRange, 0)
	for p := range f.Storage().Partitions(0) {
		from := max(p*compaction.Partition, first)
		to := min((p+1)*compaction.Partition, f.MaxTime()+1)
		if from < to {
			all = append(all, protocol.TimeRange{From: from, To: to})
		}
	}
	return mergeRanges(all)
}

// summary returns the part of the status that is derived from the catalog.
func summary(c bucket.Catalog, scope bucket.Scope, until int64) protocol.HistoryStatus {
	changes := pendingChanges(c, scope)
	s := protocol.HistoryStatus{
		Blocks: len(c.Blocks), Ranges: rangesOf(c.Blocks), Until: until, Changes: len(changes), AwaitingAdoption: awaitingAdoption(c, scope),
	}
	first, last := int64(math.MaxInt64), until
	for _, b := range c.Blocks {
		s.Bytes += b.Bytes()
		first, last = min(first, b.MinTime), max(last, b.MaxTime)
		if readOnly(b, scope) {
			s.ForeignBlocks++
		}
	}
	for _, x := range changes { // A delete may be unbounded.
		from := max(x.Mint, first)
		to := min(x.Maxt, last-1) + 1
		if from < to {
			s.Changed = append(s.Changed, protocol.TimeRange{From: from, To: to})
		}
	}
	s.Changed = mergeRanges(s.Changed)
	lost := slices.DeleteFunc(unhealthyBlocks(c), bucket.Block.Readable)
	if len(lost) > 0 {
		s.Missing = rangesOf(lost)
	}
	s.Warnings = gaps.Texts(catalogGaps(c, math.MinInt64, math.MaxInt64))
	if len(c.ExtraLabels) > 0 {
		s.Warnings = append(s.Warnings, extraLabelsWarning(c.ExtraLabels))
	}
	if fenced(c) {
		s.Warnings = append(s.Warnings, "another copy of this cluster has written to the bucket; compaction and deletion are paused until "+timeutil.FormatMillis(c.FencedUntil))
	}
	return s
}

func readOnly(b bucket.Block, scope bucket.Scope) bool {
	return b.Owner != bucket.Unclassified && !b.Writable(scope)
}

// pendingChanges returns the deletes and imports for which the leader still has blocks to write.
func pendingChanges(c bucket.Catalog, scope bucket.Scope) (out []storage.Deletion) {
	for _, x := range c.Changes {
		out = append(out, x.Deletion)
	}
	for _, m := range c.Masks {
		if slices.ContainsFunc(c.Blocks, func(b bucket.Block) bool { return b.Predates(m.Change) && rewritable(b, scope) }) {
			out = append(out, m.Deletion)
		}
	}
	for _, r := range c.Dirty {
		out = append(out, storage.Deletion{Mint: r.From, Maxt: r.To - 1})
	}
	return out
}

// unhealthyBlocks returns the blocks that failed their last check, except those whose entire time
// range an operator has deleted.
func unhealthyBlocks(c bucket.Catalog) []bucket.Block {
	return slices.DeleteFunc(slices.Clone(c.Blocks), func(b bucket.Block) bool {
		return b.Health == bucket.Healthy || c.Pending(b).CoversBlock(b)
	})
}

// awaitingAdoption counts the read-only blocks that a delete or the retention would change.
func awaitingAdoption(c bucket.Catalog, scope bucket.Scope) (n int) {
	for _, b := range slices.Concat(c.Blocks, c.Retired) {
		if readOnly(b, scope) && (b.Masked || b.RuleMatch || b.Proof != 0) {
			n++
		}
	}
	return n
}

func rangesOf(blocks []bucket.Block) []protocol.TimeRange {
	out := make([]protocol.TimeRange, 0, len(blocks))
	for _, b := range blocks {
		out = append(out, protocol.TimeRange{From: b.MinTime, To: b.MaxTime})
	}
	return mergeRanges(out)
}

// mergeRanges sorts the ranges and merges those that overlap or are adjacent. It reuses the slice.
func mergeRanges(all []protocol.TimeRange) []protocol.TimeRange {
	slices.SortFunc(all, func(a, b protocol.TimeRange) int { return cmp.Compare(a.From, b.From) })
	out := all[:0]
	for _, r := range all {
		last := len(out) - 1
		if last >= 0 && r.From <= out[last].To {
			out[last].To = max(out[last].To, r.To)
		} else {
			out = append(out, r)
		}
	}
	return out
}

func (s *shipper) setError(task string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		delete(s.errs, task)
	} else {
		s.errs[task] = err
	}
}

func (s *shipper) clearErrors() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.errs)
	s.unreadable.Store(0)
}

// status returns the Status of this node.
func (s *shipper) status() protocol.HistoryStatus {
	c, err := s.catalog.Get()
	if err != nil {
		return protocol.HistoryStatus{Err: err.Error()}
	}
	st := summary(c, bucket.ScopeOf(s.opts.Labels()), UploadPosition(s.opts.FSM))
	st.Local, st.Examined = localRanges(s.opts.FSM), s.observing.Load().Status().Done
	if s.lastRecordCheck() == (protocol.OwnerRecordCheck{Token: c.RecordToken}) && c.Record != "" {
		st.Warnings = append(st.Warnings, wrongBucketMessage)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	tasks := slices.Sorted(maps.Keys(s.errs))
	if len(tasks) > 0 {
		st.Err = tasks[0] + ": " + s.errs[tasks[0]].Error()
	}
	return st
}
