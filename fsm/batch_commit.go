// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/table"
	"github.com/deucaliondb/deucalion/internal/query/hints"
	"github.com/deucaliondb/deucalion/storage"
)

// Proposer puts entries into the log. The implementation is in package cluster.
type Proposer interface {
	// Propose returns when the entry is committed and applied on the node that
	// proposed it to Raft, or ctx ends. It may put the entry into the log more
	// than once: entries are idempotent. It keeps entry.
	Propose(ctx context.Context, entry []byte) (Result, error)
	// ReadIndex returns a log index that covers every entry acknowledged before
	// the call.
	ReadIndex(ctx context.Context) (uint64, error)
}

const (
	// maxUnknown is how often a batch is encoded anew because ids were dropped.
	maxUnknown = 3
	// proposeAtOnce is how many entries of one batch are under way together.
	proposeAtOnce = 4
	// maxCatchUp is how long a commit waits for this node's state to confirm its
	// verdicts. A node that is further behind leaves them to the log.
	maxCatchUp = 500 * time.Millisecond
)

var (
	errUnknownIDs = errors.New("series ids vanish again and again")
	errNoState    = errors.New("scrape discarded: this node has not applied any log entry yet")
)

// Commit puts what was collected into the log and returns when it is applied. A
// request with many samples becomes several entries, each series within one.
// On an error nothing is known: some entries may be, or may become, committed;
// to send everything again is harmless. With ErrBehind all is committed but new series. The batch cannot be used after, but for
// Release.
func (b *Batch) Commit(ctx context.Context, p Proposer) (Outcome, error) {
	if err := b.checkLevelKnown(ctx, p); err != nil {
		return Outcome{}, err
	}
	if b.f.Settings().MinVersion < entry.LevelSlots {
		b.entry.Claim.Slot = entry.Slot{}
	}
	if err := b.confirm(ctx, p); err != nil {
		return Outcome{}, err
	}
	if b.Taken() {
		return Outcome{}, nil
	}
	b.addStarts()
	e := &b.entry
	if b.ambiguous() {
		e = e.Relabel(b.labelsByID())
	}
	work := b.split(e)
	for round := 0; len(work) > 0; round++ {
		if round == maxUnknown {
			return Outcome{}, errUnknownIDs
		}
		results, err := b.propose(ctx, p, work)
		if err != nil {
			return Outcome{}, err
		}
		var again []*entry.Append
		for i, r := range results {
			if err := r.appendError(); err != nil {
				return Outcome{}, err
			}
			switch {
			case r.Taken:
				return Outcome{Index: r.Index}, nil
			case r.Unknown:
				again = append(again, b.split(work[i].Relabel(b.labelsByID()))...)
			default:
				b.collect(work[i], r)
			}
		}
		work = again
	}
	out := b.outcome(b.f.advice)
	if b.behind {
		return out, ErrBehind
	}
	return out, nil
}

// checkLevelKnown rejects a scrape on a restarted node that has applied nothing of the log yet. That
// node does not know whether the cluster's level allows slots, and without its slot the scrape could
// duplicate that of the target's previous owner.
func (b *Batch) checkLevelKnown(ctx context.Context, p Proposer) error {
	if applied, _ := b.f.Applied(); applied > 0 || b.entry.Claim.Slot.Target == 0 {
		return nil
	}
	committed, err := p.ReadIndex(ctx)
	if applied, _ := b.f.Applied(); err == nil && committed > 0 && applied == 0 {
		return errNoState
	}
	return err
}

// propose puts the entries of the batch into the log.
func (b *Batch) propose(ctx context.Context, p Proposer, work []*entry.Append) (_ []Result, err error) {
	if b.entry.Claim.Term != 0 { // the leader's own: the next rule of a group waits for this one
		ctx = hints.WithUrgent(ctx)
	}
	results := make([]Result, len(work))
	// In order, the ids of new series rise as in the request, and the next one need not be sorted.
	if len(work) == 1 || len(b.entry.Series) > 0 {
		for i := 0; i < len(work) && err == nil; i++ {
			results[i], err = p.Propose(ctx, work[i].Encode())
		}
		return results, err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(proposeAtOnce)
	for i, e := range work {
		g.Go(func() (err error) {
			results[i], err = p.Propose(ctx, e.Encode())
			return err
		})
	}
	return results, g.Wait()
}

// Taken tells whether the batch is a scrape whose interval that of another node has, as far as this node knows. Nothing of it will be kept.
func (b *Batch) Taken() bool { return b.f.values.taken(b.entry.Claim.Slot) }

// ambiguous tells whether the series table changed while the batch was filled,
// so that it may name one series by its id and by its labels.
func (b *Batch) ambiguous() bool {
	if len(b.known) == 0 || len(b.entry.Series) == 0 {
		return false
	}
	t := b.f.table.Load()
	for hash, places := range b.fresh {
		for _, i := range places {
			if t.ByHash(hash, b.entry.Series[i].Labels) != nil {
				return true
			}
		}
	}
	return slices.ContainsFunc(b.known, func(s *table.Series) bool { return s.Dropped.Load() })
}

// confirm confirms the verdicts that this node's state gave. Those that may
// have changed since are left to the log.
func (b *Batch) confirm(ctx context.Context, p Proposer) error {
	if len(b.unconfirmed) == 0 {
		return nil
	}
	index, err := p.ReadIndex(ctx)
	if err != nil {
		return fmt.Errorf("confirm what this node knows of the samples: %w", err)
	}
	wait, cancel := context.WithTimeout(ctx, maxCatchUp)
	defer cancel()
	err = b.f.Wait(wait, index)
	behind := errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil
	if err != nil && !behind {
		return err
	}
	if b.Taken() {
		return nil
	}
	if !behind {
		b.out.Index = index
	}
	kept, minValidTime := b.f.erased.Load() == b.basis, b.f.lowestValidTime()
	for _, d := range b.unconfirmed {
		switch {
		case d.r == TooManySeries:
			b.confirmNew(d, behind)
		case behind, d.r == TooOld && d.x.T >= minValidTime, d.r != TooOld && !kept:
			b.leave(d)
		case d.r == Accepted:
			b.f.m.predecided.WithLabelValues("retry").Inc()
			b.count(d.x, 1)
		default:
			b.f.m.predecided.WithLabelValues(d.r.String()).Inc()
			b.refuse(d.labels, d.x.T, d.r)
		}
	}
	return nil
}

// leave leaves a sample to the log.
func (b *Batch) leave(d unconfirmed) {
	if d.s != nil {
		b.entry.Known.Add(chunks.HeadSeriesRef(d.s.ID), d.x)
	} else {
		b.entry.Fresh.Add(chunks.HeadSeriesRef(b.begin(b.f.table.Load().Hash(d.labels), d.labels)), d.x)
	}
}

// confirmNew refuses a sample of a new series, unless the others knew the series before this node did.
func (b *Batch) confirmNew(d unconfirmed, behind bool) {
	d.s = b.f.table.Load().ByLabels(d.labels)
	switch {
	case d.s != nil:
		b.known = append(b.known, d.s)
		b.leave(d)
	case behind:
		b.behind = true
	case d.x.IsStale(): // there is nothing to end
		b.count(d.x, 1)
	default:
		b.f.m.predecided.WithLabelValues(d.r.String()).Inc()
		b.refuse(d.labels, d.x.T, d.r)
	}
}

// collect turns positions of refused samples into labels, and counts.
func (b *Batch) collect(e *entry.Append, r Result) {
	b.out.Index = max(b.out.Index, r.Index)
	b.out.Exemplars -= int(r.Exemplars)
	b.out.RefusedExemplars += int(r.Exemplars)
	if len(r.Refused) == 0 {
		floats := len(e.Known.Floats) + len(e.Fresh.Floats)
		b.out.Floats += floats
		b.out.Histograms += e.Len() - floats
		return
	}
	refused := make(map[uint32]Reason, len(r.Refused))
	for _, x := range r.Refused {
		refused[x.Pos] = x.Reason
	}
	byID := b.labelsByID()
	pos := uint32(0)
	decide := func(ls labels.Labels, x storage.Sample) {
		if reason, ok := refused[pos]; ok {
			b.refuse(ls, x.T, reason)
		} else {
			b.count(x, 1)
		}
		pos++
	}
	for ref, x := range e.Known.All() {
		decide(byID[uint64(ref)], x)
	}
	for ref, x := range e.Fresh.All() {
		decide(e.Series[ref].Labels, x)
	}
}

// split drops what an entry must not hold (two samples of one series at one time)
// and cuts entries of a bounded size.
func (b *Batch) split(e *entry.Append) []*entry.Append {
	names := sync.OnceValue(b.labelsByID) // of many series, and rarely needed
	e.Known.Normalise(func(ref chunks.HeadSeriesRef, x storage.Sample, again bool) {
		b.repeats = append(b.repeats, repeat{names()[uint64(ref)], x, again})
	})
	e.Fresh.Normalise(func(ref chunks.HeadSeriesRef, x storage.Sample, again bool) {
		b.repeats = append(b.repeats, repeat{e.Series[ref].Labels, x, again})
	})
	return e.Cut()
}

func (b *Batch) labelsByID() map[uint64]labels.Labels {
	m := make(map[uint64]labels.Labels, len(b.known))
	for _, s := range b.known {
		m[s.ID] = s.Labels
	}
	return m
}
