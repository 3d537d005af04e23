// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/kv"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// storeKey is the context key for the local store. It is set for rules that run in island mode.
type storeKey struct{}

// ForRules returns the appendable for the ruler. An evaluation that started in island mode writes
// to the local store, even if the node leaves island mode before it commits.
func (i *Island) ForRules() storage.AppendableV2 { return ruleAppendable{i} }

// ruleAppendable routes the ruler's writes to the local store or to the Raft log.
type ruleAppendable struct{ *Island }

func (r ruleAppendable) AppenderV2(ctx context.Context) storage.AppenderV2 {
	// The store stays open until rules have stopped. See leave.
	if s, ok := ctx.Value(storeKey{}).(*store); ok {
		return &ruleAppender{s.db.AppenderV2(ctx), s, appender.ClaimOf(ctx).Values}
	}
	return r.opts.Appendable.AppenderV2(ctx)
}

// Put implements kv.Writer. In island mode there is no term to check.
func (r ruleAppendable) Put(ctx context.Context, term uint64, changes kv.Changes) error {
	s, ok := ctx.Value(storeKey{}).(*store)
	if !ok {
		return r.opts.Appendable.Put(ctx, term, changes)
	}
	values, err := changes.Encoded()
	if err == nil {
		s.put(values)
	}
	return err
}

// AppenderV2 implements storage.AppendableV2 for scrapes. It writes to the local store in island
// mode, and to the Raft log otherwise.
func (i *Island) AppenderV2(ctx context.Context) storage.AppenderV2 {
	if e := i.active.Load(); e != nil && e.acquire() {
		return &scrapeAppender{AppenderV2: e.db.AppenderV2(ctx), island: i, store: e.store}
	}
	return i.opts.Appendable.AppenderV2(ctx)
}

// ruleAppender writes a rule's samples and state to the local store.
type ruleAppender struct {
	storage.AppenderV2
	store  *store
	values map[string][]byte
}

// Append implements storage.AppenderV2. It enforces the same label size limit as the replicated
// state.
func (a *ruleAppender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	if err := appender.CheckSize(ls); err != nil {
		return 0, err
	}
	return a.AppenderV2.Append(ref, ls, st, t, v, h, fh, o)
}

func (a *ruleAppender) Commit() error {
	err := a.AppenderV2.Commit()
	if err == nil {
		a.store.put(a.values)
	}
	return err
}

// scrapeAppender writes a scrape to the local store. It returns the same series references as
// appender.Appendable instead of those of the tsdb.DB. The scrape loop caches references beyond the
// end of island mode, and in the next local store they would identify other series.
type scrapeAppender struct {
	storage.AppenderV2
	island  *Island
	store   *store
	dropped int // Samples dropped because of the series limit.
}

// exceedsLimit reports whether ls is a new series that would exceed the series limit.
func (a *scrapeAppender) exceedsLimit(ls labels.Labels) bool {
	if !a.island.opts.FSM.ExceedsSeriesLimit(int64(a.store.db.Head().NumSeries()), ls) {
		return false
	}
	ref, _ := a.AppenderV2.(storage.GetRef).GetRef(ls, ls.Hash())
	return ref == 0
}

func (a *scrapeAppender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	if err := appender.CheckSize(ls); err != nil {
		return 0, err
	}
	if a.exceedsLimit(ls) {
		a.dropped++
		return 0, nil // Skip the sample without failing the scrape, like appender.Appendable.
	}
	if _, err := a.AppenderV2.Append(0, ls, st, t, v, h, fh, o); err != nil {
		return 0, err
	}
	return appender.RefOf(ref, ls), nil
}

func (a *scrapeAppender) Commit() error {
	defer a.store.release()
	if appender.Panicking() {
		return a.AppenderV2.Rollback()
	}
	if a.dropped > 0 {
		a.island.opts.Appendable.CountRejected(fsm.TooManySeries, a.dropped)
		a.island.logger.Warn("Series limit reached in island mode, dropped new series from a scrape", "num_dropped", a.dropped)
	}
	return a.AppenderV2.Commit()
}

func (a *scrapeAppender) Rollback() error {
	defer a.store.release()
	return a.AppenderV2.Rollback()
}
