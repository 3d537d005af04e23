// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	own "github.com/deucaliondb/deucalion/storage"
)

// MissesReceived reports whether a selector depends on samples up to maxt that senders cannot have
// delivered to this node. It is only meaningful while the node is not up to date.
//
// That is the case for pushed series and, on an island, for the results of the rules that read
// them. As for held rules, a series counts if it had a sample within seriesLifetime before the
// outage.
func (r *Ruler) MissesReceived(ctx context.Context, selector labels.Selector, maxt int64) (_ bool, err error) {
	record, _, _ := outageRecord.Get(r.opts.State) // monitor/island reports the error.
	if maxt < record.Alive.UnixMilli() {
		return false, nil
	}
	var readers *pushedReaders
	t := r.current.Load()
	if t != nil {
		readers, _ = t.recentReaders()
	}
	if readers == nil && !r.opts.Pushes.HasPushedSeries() {
		return false, nil
	}
	now := time.Now()
	since := cmp.Or(record.Alive, now)
	hints := &storage.SelectHints{Start: since.Add(-seriesLifetime).UnixMilli(), End: now.UnixMilli(), Func: "series"}
	q, err := r.opts.Pushes.Querier(hints.Start, hints.End)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	set := q.Select(ctx, false, hints, slices.Clone(selector)...)
	for set.Next() {
		ls := set.At().Labels()
		newest, pushed := r.opts.Pushes.NewestSample(ls)
		if pushed || readers != nil && readers.derivesFromPushed(ls, newest) {
			return true, nil
		}
	}
	return false, set.Err()
}

// derivesFromPushed reports whether a series that is not marked as pushed is the result of a rule
// that reads pushed series, or has lost its mark. newest is the result of PushState.NewestSample.
func (p *pushedReaders) derivesFromPushed(ls labels.Labels, newest int64) bool {
	writers := p.writersOf(ls)
	if len(writers) == 0 {
		return p.forgottenArePushed && newest == own.NoTime
	}
	return slices.ContainsFunc(writers, p.affects)
}
