// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockdedup

import (
	"context"
	"encoding/binary"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// bytesPerSpan includes the spare capacity of the slice.
const bytesPerSpan = 48

// family is a set of series that come from one replica at any time.
type family struct {
	merge   *Merge
	ctx     context.Context
	members []*member // Sorted by labels.

	once sync.Once
	err  error
}

func (f *family) find(ls labels.Labels) *member {
	i, found := slices.BinarySearchFunc(f.members, ls, func(m *member, ls labels.Labels) int { return labels.Compare(m.labels, ls) })
	if !found {
		return nil
	}
	return f.members[i]
}

// elect sets the spans of all members, unless an earlier call has done so.
func (f *family) elect() error {
	f.once.Do(func() {
		if only, ok := f.onlyReplica(); ok {
			for _, m := range f.members {
				m.spans = []span{{f.merge.MinTime, f.merge.MaxTime, only}}
			}
			return
		}
		f.err = f.electWindows()
	})
	return f.err
}

// onlyReplica returns the replica that has the family, if there is just one.
func (f *family) onlyReplica() (only int, ok bool) {
	for _, m := range f.members {
		for r, s := range m.copies {
			if s == nil {
				continue
			}
			if ok && r != only {
				return 0, false
			}
			only, ok = r, true
		}
	}
	return only, ok
}

// candidate is a member while its family is being elected.
type candidate struct {
	*member
	tracks []*track // By replica. Nil if the replica does not have the series.
	role   uint64   // See seriesutil.FamilyRole.
	// kind is equal for all buckets of a histogram, and for both states of an alert.
	kind                           string
	counter, recorded, up, pending bool
}

func newCandidate(m *member) *candidate {
	name := m.labels.Get(model.MetricNameLabel)
	c := &candidate{
		member: m, tracks: make([]*track, len(m.copies)), role: seriesutil.FamilyRole(m.labels), kind: name,
		counter: isCounterName(name), recorded: strings.Contains(name, ":"),
		up: name == "up", pending: m.labels.Get(seriesutil.AlertStateLabel) == "pending",
	}
	if q, err := strconv.ParseFloat(m.labels.Get(model.QuantileLabel), 64); err == nil {
		c.kind += "\xff" + strconv.FormatFloat(q, 'g', -1, 64)
	}
	for r, s := range m.copies {
		if s != nil {
			c.tracks[r] = newTrack(s)
		}
	}
	return c
}

// isCounter reports whether the series is known to be a counter without looking at its values.
func (c *candidate) isCounter() bool {
	return c.counter || slices.ContainsFunc(c.tracks, func(k *track) bool { return k != nil && k.histograms })
}

// inReplicas reports whether Merge.Select returns the series for every range in the current window.
func (c *candidate) inReplicas() bool {
	return slices.ContainsFunc(c.tracks[stored+1:], func(k *track) bool { return k != nil && len(k.points) > 0 })
}

// electWindows runs an election for each window in which there is anything to elect. It reads each
// sample once, and holds only the samples of one window at a time.
func (f *family) electWindows() error {
	mint, maxt := f.merge.MinTime, f.merge.MaxTime
	start, last := windowOf(mint), windowOf(maxt)
	all := make([]*candidate, len(f.members))
	for i, m := range f.members {
		all[i] = newCandidate(m)
	}
	e := elections.Get().(*election)
	defer func() {
		e.group = nil
		elections.Put(e)
		for k := range tracksOf(all) {
			k.release()
		}
	}()
	for start <= last {
		for k := range tracksOf(all) {
			if err := k.load(start-marginBefore, start+window+marginAfter); err != nil {
				return err
			}
		}
		if next := windowOf(nextSample(all, start-Lookback)); next > start {
			start = next
			continue
		}
		spans := 0
		for _, group := range groups(all) {
			e.run(group)
			spans += e.record(max(start, mint), min(start+window-1, maxt))
		}
		if err := f.merge.reserve(spans * bytesPerSpan); err != nil {
			return err
		}
		if f.ctx.Err() != nil {
			return context.Cause(f.ctx)
		}
		start += window
	}
	return nil
}

func tracksOf(all []*candidate) iter.Seq[*track] {
	return func(yield func(*track) bool) {
		for _, c := range all {
			for _, k := range c.tracks {
				if k != nil && !yield(k) {
					return
				}
			}
		}
	}
}

// nextSample returns a lower bound for the time of the first sample at or after t that is not
// stored.
func nextSample(all []*candidate, t int64) int64 {
	next := int64(math.MaxInt64)
	for _, c := range all {
		for _, k := range c.tracks[stored+1:] {
			if k == nil {
				continue
			}
			if i := k.search(t); i < len(k.points) {
				next = min(next, k.points[i].t)
			} else if k.valid {
				next = min(next, k.head.t)
			}
		}
	}
	return next
}

// groups partitions a family by the replicas that have each kind of member. Usually there is one
// group. Otherwise, the election would hide the series that only a standby has, such as a recorded
// quantile, or a metric whose name merely ends in _count.
func groups(all []*candidate) (out [][]*candidate) {
	if len(all) == 1 {
		return [][]*candidate{all}
	}
	holders := map[string][]int{}
	for _, c := range all {
		for r, k := range c.tracks {
			if k != nil && len(k.points) > 0 && !slices.Contains(holders[c.kind], r) {
				holders[c.kind] = append(holders[c.kind], r)
			}
		}
	}
	index := map[string]int{}
	var key []byte
	for _, c := range all {
		key = key[:0]
		slices.Sort(holders[c.kind])
		for _, r := range holders[c.kind] {
			key = binary.AppendUvarint(key, uint64(r))
		}
		i, ok := index[string(key)]
		if !ok {
			i, out = len(out), append(out, nil)
			index[string(key)] = i
		}
		out[i] = append(out[i], c)
	}
	return out
}
