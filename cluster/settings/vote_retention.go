// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"cmp"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/tally"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// Unlimited stands for a limit of 0 in a Limit, so that limits can be compared. As a duration, it
// equals expiry.Forever.
const Unlimited = math.MaxInt64

// Limit is the tally of the votes on one limit. An absent voter supports no change in either
// direction, so a restart does not look like a change.
type Limit struct {
	// HasQuorum reports whether a majority has voted.
	HasQuorum bool
	// AtMost is the lowest limit that a majority does not exceed: a majority would drop the samples
	// beyond it. It is Unlimited without a quorum.
	AtMost int64
	// AtLeast is the highest limit that a majority reaches: a majority would keep the samples within
	// it. It is 0 without a quorum.
	AtLeast int64
}

// Follow moves the limit in effect as far as a majority supports.
func (l Limit) Follow(inEffect int64) int64 { return min(max(inEffect, l.AtLeast), l.AtMost) }

// Confirms reports whether a majority would drop the samples beyond a limit.
func (l Limit) Confirms(limit int64) bool { return l.HasQuorum && l.AtMost <= limit }

// Age returns AtMost as the value of a flag, in which 0 means no limit.
func (l Limit) Age() time.Duration {
	if l.AtMost == Unlimited {
		return 0
	}
	return time.Duration(l.AtMost)
}

// extendedBy returns the tally of a retention time as if all voters had the policy p.
func (l Limit) extendedBy(p expiry.Policy) Limit {
	if l.HasQuorum {
		l.AtMost = orUnlimited(p.Extend(time.Duration(l.AtMost)))
		l.AtLeast = orUnlimited(p.Extend(time.Duration(l.AtLeast)))
	}
	return l
}

// ballot returns a voter's vote on one limit, or false if the voter abstains.
type ballot func(protocol.Settings) (limit int64, votes bool)

func timeBallot(v protocol.Settings) (int64, bool) { return orUnlimited(v.RetentionTime), true }

func sizeBallot(v protocol.Settings) (int64, bool) { return orUnlimited(v.RetentionSize), true }

func bucketTimeBallot(v protocol.Settings) (int64, bool) {
	return orUnlimited(v.BucketRetention), v.Bucket
}

func undoWindowBallot(v protocol.Settings) (int64, bool) {
	return int64(expiry.UndoWindowOf(v.UndoWindow)), true
}

func orUnlimited[T ~int64](limit T) int64 { return cmp.Or(int64(limit), Unlimited) }

func (b ballot) count(voters int, values []protocol.Settings) Limit {
	limits := tally.Tally[int64]{Voters: voters}
	for _, v := range values {
		limit, votes := b(v)
		if votes {
			limits.Votes = append(limits.Votes, limit)
		}
	}
	atMost, hasQuorum := limits.Quantile(cmp.Compare[int64])
	if !hasQuorum {
		return Limit{AtMost: Unlimited}
	}
	atLeast, _ := limits.Quantile(func(a, b int64) int { return cmp.Compare(b, a) })
	return Limit{HasQuorum: true, AtMost: atMost, AtLeast: atLeast}
}

// RetentionTally is the tally of the retention settings. The leader acts on it and replicates the result.
// Other code reads that result, through Manager.RetentionLimits or expiry.State.
type RetentionTally struct {
	Time, Size, BucketTime, UndoWindow Limit
	// WithBucket and WithoutBucket report whether a majority has a bucket, or has none.
	WithBucket, WithoutBucket bool
	// Policy is the protocol.Settings.RetentionPolicy of a majority, if PolicyAgreed is set.
	Policy       string
	PolicyAgreed bool
}

// TallyRetention counts the votes of those among the voters that have reported their values.
func TallyRetention(voters int, values []protocol.Settings) RetentionTally {
	count := func(b ballot) Limit { return b.count(voters, values) }
	all := tally.Tally[protocol.Settings]{Voters: voters, Votes: values}
	r := RetentionTally{
		Time:          count(timeBallot),
		Size:          count(sizeBallot),
		BucketTime:    count(bucketTimeBallot),
		UndoWindow:    count(undoWindowBallot),
		WithBucket:    all.Holds(func(v protocol.Settings) bool { return v.Bucket }),
		WithoutBucket: all.Holds(func(v protocol.Settings) bool { return !v.Bucket }),
	}
	r.Policy, r.PolicyAgreed = tally.MajorityBy(all, func(v protocol.Settings) string { return v.RetentionPolicy })
	return r
}

// Times returns the times that should replace have under the policy p. confirmed reports whether a
// majority would drop the samples that they expire.
func (r RetentionTally) Times(have expiry.Times, p expiry.Policy) (t expiry.Times, confirmed bool) {
	if !r.Time.HasQuorum {
		return have, false
	}
	if !have.Known() {
		have = expiry.Times{Local: expiry.Forever, UndoWindow: expiry.Forever}
	}
	follow := func(l Limit, inEffect time.Duration) time.Duration { return time.Duration(l.Follow(int64(inEffect))) }
	t.UndoWindow = follow(r.UndoWindow, have.UndoWindow)

	// The votes include the nodes' own policies, but those may differ from the one in effect.
	keepsBucket := have.Bucket != 0 && !r.WithoutBucket
	if r.WithBucket || keepsBucket {
		bucket := r.BucketTime.extendedBy(p)
		t.Local = follow(r.Time, have.Local)
		t.Bucket = follow(bucket, cmp.Or(have.Bucket, expiry.Forever))
		return t, r.Time.Confirms(int64(t.Local)) && bucket.Confirms(int64(t.Bucket))
	}
	local := r.Time.extendedBy(p)
	t.Local = follow(local, have.Local)
	return t, local.Confirms(int64(t.Local))
}
