// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/exemplars"
	"github.com/deucaliondb/deucalion/fsm/table"
	"github.com/deucaliondb/deucalion/internal/coordination/beat"
	"github.com/deucaliondb/deucalion/internal/util/urgent"
	"github.com/deucaliondb/deucalion/storage"
)

// Proposer appends entries to the replicated log. It is implemented by package cluster.
type Proposer interface {
	// Propose returns once the entry is committed and applied on the leader, or when ctx is done.
	// It may append the entry more than once, which is safe because entries are idempotent. It
	// takes ownership of entry.
	Propose(ctx context.Context, entry []byte) (Result, error)
	// ReadIndex returns a log index that covers every entry acknowledged before
	// the call.
	ReadIndex(ctx context.Context) (uint64, error)
}

const (
	// maxEncodeRounds limits how often a batch is encoded and proposed when series IDs that it uses
	// are dropped concurrently.
	maxEncodeRounds = 3
	// maxParallelProposals is the number of entries of one batch that may be in flight at once.
	maxParallelProposals = 4
	// maxCatchUp is how long Commit waits for this node to catch up in order to confirm its local
	// verdicts. After that, the samples are sent to the log instead.
	maxCatchUp = 500 * time.Millisecond
	// largeWriteSamples is the size from which a write is worth a commit of its own. It is also that
	// of a full batch of Prometheus, which suggests that more samples are queued.
	largeWriteSamples = 2000
)

var (
	errUnknownIDs = errors.New("series IDs were dropped repeatedly while committing the batch")
	errNoState    = errors.New("scrape discarded: this node has not applied any log entry yet")
)

// Commit proposes the batch and returns once the leader has applied it. A large batch is split into
// several entries, with all samples of a series in the same entry.
//
// After an error, any of the entries may be committed, now or later; it is safe to send all samples
// again. The exception is ErrBehind, which means that everything except the new series was
// committed. After Commit, only Samples and Release may be called.
func (b *Batch) Commit(ctx context.Context, p Proposer) (Outcome, error) {
	if err := b.checkLevelKnown(ctx, p); err != nil {
		return Outcome{}, err
	}
	switch level, slot := b.f.Settings().MinVersion, &b.entry.Claim.Slot; {
	case level < entry.LevelSlots:
		*slot = entry.ScrapeSlot{}
	case level < entry.LevelScrapedSeries:
		slot.Job, slot.TrackTimestamps = "", false
		fallthrough
	case level < entry.LevelLateScrapes:
		slot.Late, slot.Untracked = 0, ""
	}
	if err := b.confirmVerdicts(ctx, p); err != nil {
		return Outcome{}, err
	}
	if b.SlotTaken() {
		return Outcome{}, nil
	}
	proposed := b.limitMetadata()
	defer proposed()
	b.addStartSamples()
	b.addMissingMarkers()
	e := &b.entry
	if b.mayAliasSeries() {
		e = e.Relabel(b.labelsByID())
	}
	work := b.split(e)
	// The delays of several entries would add up.
	if len(work) == 1 {
		ctx = withBeat(ctx, work[0])
	}
	if r, err := b.commitEntries(ctx, p, work, 0); err != nil || r.Taken {
		return Outcome{Index: r.Index}, err
	}
	out := b.outcome(b.seriesLimitAdvice)
	if b.behind {
		return out, ErrBehind
	}
	return out, nil
}

// withBeat returns a context that commits e on the beat, if e is a scrape, or a small write whose
// sender can wait.
func withBeat(ctx context.Context, e *entry.Append) context.Context {
	// New series hold a reservation against the series limit until they are committed. The leader
	// waits for its fenced writes.
	if len(e.Series) > 0 || e.Claim.Term != 0 {
		return ctx
	}
	if slot := e.Claim.Slot; slot.Target != 0 {
		return beat.WithSchedule(ctx, beat.For(time.Now(), time.Duration(slot.Every)*time.Millisecond))
	}
	schedule, offered := beat.OfferOf(ctx)
	if offered && e.Len() < largeWriteSamples {
		return beat.WithSchedule(ctx, schedule)
	}
	return ctx
}

// commitEntries commits work and collects the results. It stops at an entry whose scrape slot is
// taken, and returns that result. round is the number of times that the samples were proposed before.
func (b *Batch) commitEntries(ctx context.Context, p Proposer, work []*entry.Append, round int) (taken Result, err error) {
	if len(work) == 0 {
		return Result{}, nil
	}
	if round == maxEncodeRounds {
		return Result{}, errUnknownIDs
	}
	// The sample of up goes last, so that it never vouches for a scrape that is only partly stored.
	if i := b.reportEntry(work); i >= 0 {
		report := []*entry.Append{work[i]}
		if taken, err = b.commitEntries(ctx, p, slices.Delete(work, i, i+1), round); err != nil || taken.Taken {
			return taken, err
		}
		work = report
	}
	results, err := b.propose(ctx, p, work)
	if err != nil {
		return Result{}, err
	}
	var again []*entry.Append
	for i, r := range results {
		if err := r.appendError(); err != nil {
			return Result{}, err
		}
		switch {
		case r.Taken:
			return r, nil
		case r.Unknown:
			again = append(again, b.split(work[i].Relabel(b.labelsByID()))...)
		default:
			b.collect(work[i], r)
		}
	}
	return b.commitEntries(ctx, p, again, round+1)
}

// reportEntry returns the index of the entry that has the first series that reports on the scrape.
// It returns -1 if there is no such entry, or no other one.
func (b *Batch) reportEntry(work []*entry.Append) int {
	if len(work) == 1 || b.report.Labels.IsEmpty() {
		return -1
	}
	return slices.IndexFunc(work, func(e *entry.Append) bool {
		return slices.ContainsFunc(e.Known.Floats, func(x record.RefSample) bool { return x.Ref == b.report.Ref }) ||
			slices.ContainsFunc(e.Series, func(s record.RefSeries) bool { return labels.Equal(s.Labels, b.report.Labels) })
	})
}

// checkLevelKnown rejects a scrape on a restarted node that has not applied any log entry yet. Such
// a node does not know whether the cluster's format level supports scrape slots, and without its
// slot the scrape could duplicate one by the target's previous owner.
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

// propose proposes the entries of the batch and returns their results in the same order.
func (b *Batch) propose(ctx context.Context, p Proposer, work []*entry.Append) (_ []Result, err error) {
	// Fenced writes are the leader's own work; for example, the next rule of a group waits for this
	// one.
	if b.entry.Claim.Term != 0 {
		ctx = urgent.WithContext(ctx)
	}
	results := make([]Result, len(work))
	// Entries with new series are proposed sequentially. Their IDs then increase in request order,
	// so the next request does not need to be sorted.
	if len(work) == 1 || len(b.entry.Series) > 0 {
		for i := 0; i < len(work) && err == nil; i++ {
			results[i], err = p.Propose(ctx, work[i].Encode())
			if err == nil && len(work) > 1 {
				b.releaseCommitted(len(work[i].Series), results[i].Index)
			}
		}
		return results, err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxParallelProposals)
	for i, e := range work {
		g.Go(func() (err error) {
			results[i], err = p.Propose(ctx, e.Encode())
			return err
		})
	}
	return results, g.Wait()
}

// SlotTaken reports whether the batch is a scrape whose slot another node has already filled,
// according to this node's state. If so, none of the batch will be stored.
func (b *Batch) SlotTaken() bool { return b.f.isSlotTaken(b.entry.Claim.Slot) }

// mayAliasSeries reports whether the series table changed while the batch was being filled, so that
// the batch may refer to the same series both by ID and by labels.
func (b *Batch) mayAliasSeries() bool {
	if len(b.known) == 0 || len(b.entry.Series) == 0 {
		return false
	}
	t := b.f.table.Load()
	for key, i := range b.fresh {
		if t.ByHash(key.hash, b.entry.Series[i].Labels) != nil {
			return true
		}
	}
	return slices.ContainsFunc(b.known, func(s *table.Series) bool { return s.Dropped.Load() })
}

// collect adds the result of an entry to the outcome, translating the positions of rejected samples
// to labels.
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
	rejected := make(map[uint32]Reason, len(r.Refused))
	for _, x := range r.Refused {
		rejected[x.Pos] = x.Reason
	}
	byID := b.labelsByID()
	pos := uint32(0)
	decide := func(ls labels.Labels, x storage.Sample) {
		if reason, ok := rejected[pos]; ok {
			b.reject(ls, x.T, reason)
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

// split removes samples that repeat the series and timestamp of an earlier one, which an entry must
// not contain, and splits e into entries of limited size.
func (b *Batch) split(e *entry.Append) []*entry.Append {
	names := sync.OnceValue(b.labelsByID) // Built lazily, because it is large and rarely needed.
	e.Known.Normalise(func(ref chunks.HeadSeriesRef, x storage.Sample, again bool) {
		b.repeats = append(b.repeats, repeatedSample{names()[uint64(ref)], x, again})
	})
	e.Fresh.Normalise(func(ref chunks.HeadSeriesRef, x storage.Sample, again bool) {
		b.repeats = append(b.repeats, repeatedSample{e.Series[ref].Labels, x, again})
	})
	exemplars.SortPerSeries(e.Known.Exemplars)
	exemplars.SortPerSeries(e.Fresh.Exemplars)
	return e.Split()
}

func (b *Batch) labelsByID() map[uint64]labels.Labels {
	m := make(map[uint64]labels.Labels, len(b.known))
	for _, s := range b.known {
		m[s.ID] = s.Labels
	}
	return m
}
