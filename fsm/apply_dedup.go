// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// dedupResult describes what HA deduplication did with an append entry. The sender is not informed
// of it, but LogReader needs it.
type dedupResult struct {
	deduplicated []uint32 // Positions of the samples that were dropped or held, in ascending order.
	// released counts the samples that were held earlier and have now been stored. extras lists them
	// if a LogReader needs them.
	released  int
	extras    []ExtraSample
	deferred  int // Number of held samples that are from the elected replica, and so are no copies.
	secondary int // Number of samples whose series a replica with a lower number also sends.
}

// Replicas returns the known HA replicas. It omits those that have sent only exemplars so far.
func (f *FSM) Replicas() []dedup.ReplicaInfo {
	all, _ := f.replicated.table.Load().Senders.List()
	return slices.DeleteFunc(all, func(k dedup.ReplicaInfo) bool { return k.Newest == storage.NoTime })
}

// registerSender records which HA replica sent the entry.
func (a *appendOp) registerSender(e *entry.Append) {
	_, newest := e.TimeRange()
	a.sender = a.f.replicated.table.Load().Senders.Observe(e.Replica, newest)
	a.forgottenTo, a.sentTo = a.f.forgottenTo(), a.f.replicated.table.Load().Senders.Newest()
}

// recordExtra records that a sample from an earlier entry was stored.
func (a *appendOp) recordExtra(id uint64, x storage.Sample) {
	a.dedup.released++
	if a.f.local.releases.wanted.Load() {
		a.dedup.extras = append(a.dedup.extras, ExtraSample{Series: id, Sample: x})
	}
}

// recordStandby updates the hint with which proposers tell the two replicas of a pair apart. With
// sticky elections, each of them is elected for some of the series.
func (a *appendOp) recordStandby(replica string) {
	n := len(a.dedup.deduplicated)
	if !a.legacy.electsPerSeries {
		n = a.dedup.secondary
	}
	a.f.replicated.table.Load().Senders.SetStandby(replica, 2*n > int(a.pos))
}

// deduplicateForgotten reports whether a replica's sample is dropped because the other replica had
// covered the same scrape before the series was forgotten. s is nil if the series has not returned.
func (a *appendOp) deduplicateForgotten(u pendingSample, s *seriestable.Series) (bool, error) {
	var ls labels.Labels
	switch {
	case u.x.T < a.f.replicated.minValidTime, s != nil && u.x.T <= s.LastT().Load():
		return false, nil
	case s != nil:
		ls = s.Labels
	default:
		ls = u.fresh.Labels
	}
	covered, err := a.f.coveredByStored(ls, u.x.T)
	if covered {
		a.dedup.deduplicated = append(a.dedup.deduplicated, u.pos)
	}
	return covered, err
}

// updatePair updates the deduplication state of a series after x was stored as its newest sample.
func (a *appendOp) updatePair(s *seriestable.Series, lastT int64, x storage.Sample, by dedup.Replica) {
	if !a.legacy.electsPerSeries && by != 0 {
		return // The election has released the sample.
	}
	a.f.replicated.table.Load().Leave(s)
	p := s.Pair(by != 0)
	if p == nil || by == 0 && p.Last == 0 {
		return
	}
	before := p.Holder
	if by == 0 { // A sender that is not an HA replica also writes this series.
		*p = dedup.Pair{}
	} else {
		p.Stored(x, by, lastT)
	}
	a.f.replicated.table.Load().Senders.MoveSeries(before, p.Holder)
}

// dropStandbySamples discards the standby samples that a delete covers, so that they cannot be
// stored later to fill a gap.
func (f *FSM) dropStandbySamples(d storage.Deletion) {
	elections := &f.replicated.table.Load().Elections
	elections.Lock()
	elections.Delete(d)
	elections.Unlock()
	f.replicated.table.Load().ChangePairs(func(ls labels.Labels, p *dedup.Pair) bool {
		return p.Spare.By != 0 && d.Mint <= p.Spare.T && p.Spare.T <= d.Maxt && d.Matches(ls)
	}, func(p *dedup.Pair) { p.Spare = dedup.StandbySample{} })
}
