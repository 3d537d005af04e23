// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"cmp"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/expiry"
	"github.com/deucaliondb/deucalion/internal/util/tally"
)

// InEffect returns the retention times and the size limit that apply to a cluster with the given
// state and votes. Without a quorum, it returns the recorded times, which may be unknown, and ok is
// false.
func InEffect(s expiry.State, all []cluster.RetentionVote) (t expiry.Times, size int64, ok bool) {
	t, _ = votes(all).times(s.Times, s.Policy)
	size, ok = follow(votes(all), unlimited, func(v cluster.RetentionVote) (int64, bool) {
		return cmp.Or(v.Retention.Size, unlimited), true
	})
	if size == unlimited {
		size = 0
	}
	return t, size, ok
}

// times returns the times that should replace have under policy p. confirmed reports whether a
// majority would drop the samples that they expire.
func (v votes) times(have expiry.Times, p expiry.Policy) (t expiry.Times, confirmed bool) {
	hasBucket := v.hasBucket(have.Bucket != 0)
	// The votes include the nodes' own policies, but those may differ from the one in effect.
	local := func(v cluster.RetentionVote) (time.Duration, bool) {
		if hasBucket {
			return cmp.Or(v.Retention.Time, expiry.Forever), true
		}
		return cmp.Or(p.Extend(v.Retention.Time), expiry.Forever), true
	}
	bucket := func(v cluster.RetentionVote) (time.Duration, bool) {
		return cmp.Or(p.Extend(v.BucketRetention), expiry.Forever), v.Bucket
	}
	window := func(v cluster.RetentionVote) (time.Duration, bool) {
		return expiry.UndoWindowOf(v.Retention.UndoWindow), true
	}

	from := have
	if !have.Known() {
		from = expiry.Times{Local: expiry.Forever, UndoWindow: expiry.Forever}
	}
	t.Local, confirmed = follow(v, from.Local, local)
	if !have.Known() && !confirmed {
		return have, false
	}
	t.UndoWindow, _ = follow(v, from.UndoWindow, window)
	if !hasBucket {
		return t, confirmed
	}
	var bucketConfirmed bool
	t.Bucket, bucketConfirmed = follow(v, cmp.Or(from.Bucket, expiry.Forever), bucket)
	return t, confirmed && bucketConfirmed
}

// hasBucket reports whether a majority has a bucket. Without a majority either way, it returns had.
func (v votes) hasBucket(had bool) bool {
	changed := v.tally().Holds(func(v cluster.RetentionVote) bool { return v.Known && v.Bucket != had })
	return had != changed
}

// follow moves a limit from have as far as a majority supports, in either direction. An absent voter
// supports neither, so a restart does not look like a change. confirmed reports whether a majority
// has at most the resulting limit.
func follow[T ~int64](v votes, have T, limit func(cluster.RetentionVote) (_ T, votes bool)) (_ T, confirmed bool) {
	limits := tally.Tally[T]{Voters: len(v)}
	for _, vote := range v {
		if l, ok := limit(vote); ok && vote.Known {
			limits.Votes = append(limits.Votes, l)
		}
	}
	atMost, ok := limits.Quantile(cmp.Compare[T])
	if !ok {
		return have, false
	}
	atLeast, _ := limits.Quantile(func(a, b T) int { return cmp.Compare(b, a) })
	next := min(max(have, atLeast), atMost)
	return next, next == atMost
}
