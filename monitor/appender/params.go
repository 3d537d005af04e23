// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"context"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
)

// Params describes the writer of an appender. It travels in the context, because
// storage.AppendableV2 has no other parameter.
type Params struct {
	// Claim is committed in the same log entry as the samples. Use Appendable.Put to write to the
	// key-value store without samples. Claim.Values is not copied, so the caller may change its
	// elements until Commit.
	Claim entry.WriteOptions

	// Partial is set for a scrape that may omit series which its target still has. If it returns true
	// at the end of the scrape, missing series are not marked as stale.
	Partial func() bool
	// Untracked, if set, points to the series that Commit passes to fsm.Batch.Untrack.
	Untracked *[]labels.Labels

	// Interval and QueryOffset are those of a rule group.
	Interval, QueryOffset time.Duration
	// Round, if its Among is set, lets the commit share a disk sync with those of other rule groups.
	Round entry.Writer
}

type paramsKey struct{}

// WithParams returns a context whose appenders use p.
func WithParams(ctx context.Context, p Params) context.Context {
	return context.WithValue(ctx, paramsKey{}, p)
}

// ParamsOf returns the argument of WithParams, or the zero value if there was none.
func ParamsOf(ctx context.Context) Params {
	p, _ := ctx.Value(paramsKey{}).(Params)
	return p
}

// IsPartial reports whether the scrape omits series.
func (p Params) IsPartial() bool { return p.Partial != nil && p.Partial() }

// Group returns the writer of a rule's samples. Its Interval is 0 outside an evaluation.
func (p Params) Group() writers.Writer {
	return writers.Writer{Owner: p.Claim.Owner, Interval: p.Interval.Milliseconds(), Offset: p.QueryOffset.Milliseconds()}
}
