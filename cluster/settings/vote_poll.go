// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/tally"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// Poll is one node's view of the voters' configuration.
type Poll struct {
	// Voters is the number of voters in the Raft configuration.
	Voters int
	// Values has the vote (Inheritance.Vote) of each voter with a fresh report.
	Values []protocol.Settings
	// Labels has the external labels of every voter with a fresh report, also if it abstains.
	Labels []labels.Labels
	// LabelVotes is Labels with the inherited values in place. Nil means that nothing is inherited.
	LabelVotes []labels.Labels
	// Restarting has the last values of the voters that stopped responding only recently.
	Restarting []protocol.Settings
	// RetentionPolicy is the hash of the retention policy in effect, or "" if there is none.
	RetentionPolicy string
	// Times are the retention times in effect.
	Times expiry.Times
	// Flags are the recorded results of FlagsInEffect, if there are any.
	Flags rollout.InheritedValues
}

// tally returns the given values as the votes of the poll's voters.
func (p Poll) tally(values ...[]protocol.Settings) tally.Tally[protocol.Settings] {
	return tally.Tally[protocol.Settings]{Voters: p.Voters, Votes: slices.Concat(values...)}
}

// HasQuorum reports whether a majority has responded.
func (p Poll) HasQuorum() bool { return len(p.Labels) >= p.tally().Quorum() }

// Decide returns current updated with the settings that the voters agree on, at the given log
// format level. A setting without a majority keeps its value. A new cluster has no value to keep,
// so it uses the first element of Values, which must be the leader's.
func (p Poll) Decide(current entry.Settings, level uint32) entry.Settings {
	next := current
	for _, s := range table {
		if s.decide != nil {
			s.decide(p, &next)
		}
	}
	next.ExternalLabels = p.externalLabels(current.ExternalLabels, isNew(&current))
	next.MinVersion = level // Last, because decideBucket needs the previous level.
	return next
}

func isNew(s *entry.Settings) bool { return s.ClusterID == "" }

// inEffect returns the values in effect. The state of the state machine takes precedence over the
// recorded flags, because it holds the values after all adjustments.
func (p Poll) inEffect(current entry.Settings) protocol.Settings {
	v := withSettings(withFlags(protocol.Settings{}, p.Flags), current)
	v.RetentionPolicy, v.RetentionTime, v.UndoWindow = p.RetentionPolicy, p.Times.Local, cmp.Or(p.Times.UndoWindow, -1)
	return v
}

// maxExemplars returns the configured size of the exemplar ring, lowered to the capacity of the
// smallest voter, because every node holds every exemplar.
func (p Poll) maxExemplars(current int64, isNew bool) int64 {
	configured := elect(p, current, isNew, func(v protocol.Settings) int64 { return v.MaxExemplars })
	capacity := p.exemplarCapacity()
	if capacity == math.MaxInt64 {
		return configured
	}
	// The ring stays as it is if a voter's capacity is unknown, or if it would gain so little that
	// it might have to shrink again at once. The default size needs no such caution.
	if len(p.Values) < p.Voters || capacity < configured && capacity-current < current/4 {
		capacity = min(capacity, max(current, fsm.DefaultMaxExemplars))
	}
	return min(configured, capacity)
}

// explainExemplars says if memory has lowered the size of the exemplar ring.
func (p Poll) explainExemplars(inEffect protocol.Settings) string {
	size := inEffect.MaxExemplars
	configured := elect(p, size, false, func(v protocol.Settings) int64 { return v.MaxExemplars })
	if size == p.maxExemplars(size, false) && size < configured {
		return " (limited by the memory of the smallest node)"
	}
	return ""
}

// exemplarCapacity returns the lowest capacity among the voters, or math.MaxInt64 if there is none.
func (p Poll) exemplarCapacity() int64 {
	lowest := int64(math.MaxInt64)
	for _, v := range slices.Concat(p.Values, p.Restarting) {
		lowest = min(lowest, cmp.Or(v.ExemplarCapacity, lowest))
	}
	return lowest
}

// decideReplicaLabels compares the names as sets. It keeps a voter's order instead of sorting,
// because the order determines the stored names of the HA replicas.
func (p Poll) decideReplicaLabels(s *entry.Settings) {
	set := func(v protocol.Settings) string { return sortedNames(v.ReplicaLabels) }
	current := sortedNames(splitNames(s.ReplicaLabels))
	elected := elect(p, current, isNew(s), set)
	if elected != current {
		i := slices.IndexFunc(p.Values, func(v protocol.Settings) bool { return set(v) == elected })
		s.ReplicaLabels = strings.Join(p.Values[i].ReplicaLabels, "\n")
	}
}

func (p Poll) decideBucket(s *entry.Settings) {
	has := func(v protocol.Settings) bool { return v.Bucket }
	fallback := s.Bucket
	if !s.CanServe() {
		// New or old settings may not record the bucket. Assuming one is the safe side of a tie,
		// because local retention then waits for uploads.
		fallback = fallback || slices.ContainsFunc(p.Values, has)
	}
	s.Bucket = elect(p, fallback, false, has)
}

// MajorityHasBucket reports whether a majority has a bucket. Restarting voters count.
func (p Poll) MajorityHasBucket() bool {
	return p.tally(p.Values, p.Restarting).Holds(func(v protocol.Settings) bool { return v.Bucket })
}

// decideBucketRetention shortens the retention on fresh reports only. A restarting voter still
// supports the current value, so that a restart does not revoke and repeat deletion marks.
func (p Poll) decideBucketRetention(s *entry.Settings) {
	fresh := TallyRetention(p.Voters, p.Values).BucketTime
	recent := TallyRetention(p.Voters, slices.Concat(p.Values, p.Restarting)).BucketTime
	current := orUnlimited(s.BucketRetention)
	switch {
	case fresh.Confirms(current):
		s.BucketRetention = fresh.Age()
	case !recent.Confirms(current):
		s.BucketRetention = recent.Age()
	}
}

// elect returns the value of a majority. Without one it returns current, or the first voter's
// value if isNew is set.
func elect[T comparable](p Poll, current T, isNew bool, field func(protocol.Settings) T) T {
	winner, agreed := tally.MajorityBy(p.tally(p.Values), field)
	switch {
	case agreed:
		return winner
	case isNew && len(p.Values) > 0:
		return field(p.Values[0])
	}
	return current
}
