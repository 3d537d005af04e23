// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/exemplars"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// Proposer appends entries to the replicated log. It is implemented by package cluster.
type Proposer interface {
	// ProposeWith returns once the entry in data is committed and applied on the leader, or when ctx
	// is done. It may append the entry more than once, which is safe because entries are idempotent.
	// It takes ownership of data.
	ProposeWith(ctx context.Context, data []byte, mode entry.Mode) (Result, error)
	// ReadIndex returns a log index that covers every entry acknowledged before
	// the call.
	ReadIndex(ctx context.Context) (uint64, error)
}

const (
	// maxEncodeRounds limits how often a batch is encoded and proposed when series IDs that it uses
	// are dropped concurrently.
	maxEncodeRounds = 3
	// maxCatchUp is how long Commit waits for this node to catch up in order to confirm its local
	// verdicts. After that, the samples are sent to the log instead.
	maxCatchUp = 500 * time.Millisecond
	// largeWriteSamples is the size from which a write is worth a commit of its own. It is also that
	// of a full batch of Prometheus, which suggests that more samples are queued.
	largeWriteSamples = 2000
	// largeScrapeSamples is the same for a scrape.
	largeScrapeSamples = 16 << 10
)

var (
	errUnknownIDs = errors.New("series IDs were dropped repeatedly while committing the batch")
	errSlotTaken  = errors.New("another node has already scraped the target in this interval")
)

// Commit proposes the batch and returns once the leader has applied it. All samples are in one
// entry, so that queries see them together and a crash stores all or none. See batch_split.go for
// the exceptions.
//
// After an error, the samples may still be committed, now or later; it is safe to send them again.
// The exception is ErrBehind, which means that everything except the new series was committed.
// After Commit, only Samples and Release may be called.
func (b *Batch) Commit(ctx context.Context, p Proposer) (Outcome, error) {
	if b.corruption != nil {
		return Outcome{}, b.corruption
	}
	if err := b.confirmVerdicts(ctx, p); err != nil {
		return Outcome{}, err
	}
	if b.SlotTaken() {
		return Outcome{}, nil
	}
	b.denial.publish()
	proposed := b.limitMetadata()
	defer proposed()
	b.addStartSamples()
	b.addMissingMarkers()
	e := &b.entry
	if b.mayAliasSeries() {
		e = e.Relabel(b.labelsByID())
	}
	err := b.commitEntry(ctx, p, e, 0)
	if errors.Is(err, errSlotTaken) {
		return Outcome{Index: b.out.Index}, nil
	}
	if err != nil {
		return Outcome{}, err
	}
	out := b.outcome(b.seriesLimitAdvice)
	if b.behind {
		return out, ErrBehind
	}
	return out, nil
}

// OfferToWait notes that the sender of the batch can afford to wait for the beat of s. Whether the
// batch does wait depends on its log entries.
func (b *Batch) OfferToWait(s entry.Schedule) { b.offer = entry.OnBeat(s) }

// beatMode returns a mode that commits e on the beat, if e is an ordinary scrape, or a small write
// whose sender can wait.
func (b *Batch) beatMode(e *entry.Append) entry.Mode {
	// New series hold a reservation against the series limit until they are committed. The leader
	// waits for its fenced writes.
	if len(e.Series) > 0 || e.Claim.Term != 0 || e.Len() > largeScrapeSamples {
		return entry.Mode{}
	}
	if slot := e.Claim.Slot; slot.Target != 0 {
		return entry.OnBeat(entry.ScheduleFor(time.Now(), time.Duration(slot.Every)*time.Millisecond))
	}
	if e.Len() < largeWriteSamples {
		return b.offer
	}
	return entry.Mode{}
}

// commitEntry commits e and collects its result. round is the number of times that its samples were
// proposed before.
func (b *Batch) commitEntry(ctx context.Context, p Proposer, e *entry.Append, round int) error {
	if round == maxEncodeRounds {
		return errUnknownIDs
	}
	if e.IsEmpty() {
		return nil
	}
	if b.needsDefinitions(e) {
		var err error
		if e, err = b.define(ctx, p, e); err != nil {
			return err
		}
	}
	b.normalise(e)
	data, ok := b.encodeWhole(e)
	if !ok {
		return b.commitParts(ctx, p, e, round)
	}
	return b.commitEncoded(ctx, p, e, data, round)
}

// commitEncoded is commitEntry for one entry, whose encoding is data.
func (b *Batch) commitEncoded(ctx context.Context, p Proposer, e *entry.Append, data []byte, round int) error {
	var mode entry.Mode
	if e == &b.entry { // The delays of several entries would add up.
		mode = b.beatMode(e)
	}
	r, err := b.propose(ctx, p, data, mode)
	if err != nil {
		return err
	}
	if r.Unknown {
		return b.commitEntry(ctx, p, e.Relabel(b.labelsByID()), round+1)
	}
	b.collect(e, r)
	return nil
}

// propose proposes an entry of the batch. It returns an error if the entry was rejected as a whole,
// unless that is because of an unknown series ID.
func (b *Batch) propose(ctx context.Context, p Proposer, data []byte, mode entry.Mode) (Result, error) {
	// Fenced writes are the leader's own work; for example, the next rule of a group waits for this
	// one.
	mode.Urgent = b.entry.Claim.Term != 0
	r, err := p.ProposeWith(ctx, data, mode)
	if err != nil {
		return r, err
	}
	b.out.Index = max(b.out.Index, r.Index)
	if r.Taken {
		return r, errSlotTaken
	}
	return r, r.appendError()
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
	t := b.f.replicated.table.Load()
	for key, i := range b.fresh {
		if t.ByHash(key.hash, b.entry.Series[i].Labels) != nil {
			return true
		}
	}
	return slices.ContainsFunc(b.known, func(s *seriestable.Series) bool { return s.Dropped() })
}

// collect adds the result of an entry to the outcome, translating the positions of rejected samples
// to labels.
func (b *Batch) collect(e *entry.Append, r Result) {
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

// normalise sorts e, and removes samples that repeat the series and timestamp of an earlier one,
// which an entry must not contain.
func (b *Batch) normalise(e *entry.Append) {
	e.Known.Normalise(func(ref chunks.HeadSeriesRef, x storage.Sample, again bool) {
		b.repeats = append(b.repeats, repeatedSample{b.labelsByID()[uint64(ref)], x, again})
	})
	e.Fresh.Normalise(func(ref chunks.HeadSeriesRef, x storage.Sample, again bool) {
		b.repeats = append(b.repeats, repeatedSample{e.Series[ref].Labels, x, again})
	})
	exemplars.Sort(e.Known.Exemplars)
	exemplars.Sort(e.Fresh.Exemplars)
}

// labelsByID returns the labels of all series that the batch refers to by ID. It keeps the result,
// because each part of a large batch may need it.
func (b *Batch) labelsByID() map[uint64]labels.Labels {
	if b.names == nil {
		b.names = make(map[uint64]labels.Labels, len(b.known)+len(b.defined))
	}
	for _, s := range b.known[b.namedKnown:] {
		b.names[s.ID] = s.Labels
	}
	for _, s := range b.defined[b.namedDefined:] {
		b.names[uint64(s.Ref)] = s.Labels
	}
	b.namedKnown, b.namedDefined = len(b.known), len(b.defined)
	return b.names
}
