// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// Hear decodes a node attribute into the pointer into and reports whether it succeeded.
//
// Deprecated: Use Attributes().Decode, which distinguishes a missing attribute from a decoding
// error.
func (r *Report) Hear(name string, into any) bool {
	found, err := r.Attributes().Decode(name, into)
	return found && err == nil
}

// Judge is the former name of [Clock.Compare].
//
// Deprecated: Use Compare.
func (c *Clock) Judge(others []string) (changed bool) { return c.Compare(others) }

// Tell is the former name of [Clock.Times].
//
// Deprecated: Use Times.
func (c *Clock) Tell() (t Times) { return c.Times() }

// Note is the former name of [Elections.Record].
//
// Deprecated: Use Record.
func (e *Elections) Note(at time.Time, term uint64, leader string) { e.Record(at, term, leader) }

// Look is the former name of [QuorumWatch.Observe].
//
// Deprecated: Use Observe.
func (w *QuorumWatch) Look(q Quorum, isLeader bool, logger *slog.Logger) {
	w.Observe(q, isLeader, logger)
}

// Unfit is the former name of [Report.CannotLeadReason].
//
// Deprecated: Use CannotLeadReason.
func (r *Report) Unfit() string { return r.CannotLeadReason() }

// Votes is the former name of [Report.CanVote].
//
// Deprecated: Use CanVote.
func (r *Report) Votes() bool { return r.CanVote() }

// Every is the former name of [PollInterval].
//
// Deprecated: Use PollInterval.
const Every = PollInterval

// Lost is the former name of [StaleAfter].
//
// Deprecated: Use StaleAfter.
const Lost = StaleAfter

// Question is the former name of [PollRequest].
//
// Deprecated: Use PollRequest.
type Question = PollRequest

// SetSelf makes PollAsync get the report of the local node id from report.
//
// Deprecated: Use Configure.
func (t *Table) SetSelf(id string, report func() Report) {
	t.opts.ID, t.opts.Report = id, func(PollRequest) Report { return report() }
}

// PollAsync polls the given nodes in the background. The polls are added to wg and stop when ctx is
// done.
//
// Deprecated: Use Watch and Publish.
func (t *Table) PollAsync(ctx context.Context, wg *sync.WaitGroup, ids []string) {
	for _, id := range ids {
		if id == t.opts.ID && t.opts.Report != nil {
			wg.Go(t.Publish)
		} else {
			wg.Go(func() { _, _ = t.PollOne(ctx, PollRequest{}, id) })
		}
	}
}

// Round is the former name of [Table.PollAsync].
//
// Deprecated: Use Watch and Publish.
func (t *Table) Round(ctx context.Context, wg *sync.WaitGroup, ids []string) {
	t.PollAsync(ctx, wg, ids)
}

// Ask is the former name of [Table.Poll].
//
// Deprecated: Use Poll.
func (t *Table) Ask(ctx context.Context, ids ...string) map[string]Report { return t.Poll(ctx, ids...) }

// AskOne is the former name of [Table.PollOne].
//
// Deprecated: Use PollOne.
func (t *Table) AskOne(ctx context.Context, q PollRequest, id string) (Report, error) {
	return t.PollOne(ctx, q, id)
}

// Answers is the former name of [Table.Responsive].
//
// Deprecated: Use Responsive.
func (t *Table) Answers(id string) bool { return t.Responsive(id) }

// Change is the former name of [Table.NotifyChanged].
//
// Deprecated: Use NotifyChanged.
func (t *Table) Change() { t.NotifyChanged() }

// Due reports whether a warning about missing voters should be logged now.
//
// Deprecated: Use Observe, which also logs the warning.
func (w *QuorumWatch) Due(q Quorum, now time.Time) bool { return w.warningDue(q, now) }
