// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

// The code in vote*.go derives the cluster-wide settings from the values that each voter is
// configured with, so that one misconfigured node changes nothing, even while it leads.
//
// A majority always means a majority of all voters, not of those that responded.
//
// These settings, such as the retention and the external labels, are replicated as values. Scrape
// jobs and rule files are only compared by hash; see package cluster/rollout. Both packages
// ask package cluster/rollout whether a node has a vote of its own.

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// Values holds the cluster-wide settings as configured by one node's flags and configuration file.
// A retention of 0 means no limit.
type Values struct {
	RetentionTime       time.Duration `json:"retention_time_ns"`
	RetentionSize       int64         `json:"retention_size_bytes"`
	RetentionPercentage float64       `json:"retention_percentage,omitzero"`
	RetentionPolicy     string        `json:"retention_policy,omitempty"`
	Bucket              bool          `json:"bucket"`
	BucketRetention     time.Duration `json:"bucket_retention_ns"`
	OutOfOrderWindow    time.Duration `json:"out_of_order_window_ns"`
	MaxExemplars        int64         `json:"max_exemplars"`
	ReplicaLabels       []string      `json:"replica_labels,omitempty"`
	// DefaultRule and BucketDefaultRule are the time of the policy's default rule, if a long rule has
	// extended RetentionTime or BucketRetention. They keep nodes with different flags apart.
	DefaultRule       time.Duration `json:"default_rule_ns,omitzero"`
	BucketDefaultRule time.Duration `json:"bucket_default_rule_ns,omitzero"`
	// UndoWindow is the argument of expiry.UndoWindowOf.
	UndoWindow time.Duration `json:"undo_window_ns,omitzero"`
	// ExemplarCapacity is the number of exemplars that fit in the node's memory. 0 means no limit.
	ExemplarCapacity int64 `json:"exemplar_capacity,omitzero"`
}

// Poll is one node's view of the voters' configuration.
type Poll struct {
	// Voters is the number of voters in the Raft configuration.
	Voters int
	// Values has the vote (Inheritance.Vote) of each voter with a fresh report.
	Values []Values
	// Labels has the external labels of every voter with a fresh report, also if it abstains.
	Labels []labels.Labels
	// LabelVotes is Labels with the inherited values in place. Nil means that nothing is inherited.
	LabelVotes []labels.Labels
	// Restarting has the last values of the voters that stopped responding only recently.
	Restarting []Values
	// RetentionPolicy is the hash of the retention policy in effect, or "" if there is none.
	RetentionPolicy string
	// Times are the retention times in effect.
	Times expiry.Times
	// Flags are the recorded results of FlagsInEffect, if there are any.
	Flags rollout.InheritedValues
}

// tally returns the given values as the votes of the poll's voters.
func (p Poll) tally(values ...[]Values) peers.Tally[Values] {
	return peers.Tally[Values]{Voters: p.Voters, Votes: slices.Concat(values...)}
}

// HasQuorum reports whether a majority has responded.
func (p Poll) HasQuorum() bool { return len(p.Labels) >= p.tally().Quorum() }

// Decide returns current updated with the settings that the voters agree on, at the given log
// format level. A setting without a majority keeps its value. A new cluster has no value to keep,
// so it uses the first element of Values, which must be the leader's.
func (p Poll) Decide(current entry.Settings, level uint32) entry.Settings {
	next, isNew := current, current.ClusterID == ""
	next.MinVersion = level
	next.OutOfOrderWindow = elect(p, current.OutOfOrderWindow, isNew, func(v Values) time.Duration { return v.OutOfOrderWindow })
	next.MaxExemplars = p.maxExemplars(current.MaxExemplars, isNew)
	next.ExternalLabels = p.externalLabels(current.ExternalLabels, isNew)
	next.ReplicaLabels = p.replicaLabels(current.ReplicaLabels, isNew)
	next.Bucket = p.bucket(current)
	next.BucketRetention = p.bucketRetention(current.BucketRetention)
	return next
}

// maxExemplars returns the configured size of the exemplar ring, lowered to the capacity of the
// smallest voter, because every node holds every exemplar.
func (p Poll) maxExemplars(current int64, isNew bool) int64 {
	configured := elect(p, current, isNew, func(v Values) int64 { return v.MaxExemplars })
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

// exemplarCapacity returns the lowest capacity among the voters, or math.MaxInt64 if there is none.
func (p Poll) exemplarCapacity() int64 {
	lowest := int64(math.MaxInt64)
	for _, v := range slices.Concat(p.Values, p.Restarting) {
		lowest = min(lowest, cmp.Or(v.ExemplarCapacity, lowest))
	}
	return lowest
}

// replicaLabels compares the names as sets. It keeps a voter's order instead of sorting, because
// the order determines the stored names of the HA replicas.
func (p Poll) replicaLabels(current string, isNew bool) string {
	set := func(v Values) string { return sortedNames(v.ReplicaLabels) }
	currentSet := sortedNames(SplitNames(current))
	elected := elect(p, currentSet, isNew, set)
	if elected == currentSet {
		return current
	}
	i := slices.IndexFunc(p.Values, func(v Values) bool { return set(v) == elected })
	return strings.Join(p.Values[i].ReplicaLabels, "\n")
}

// SplitNames splits the value of entry.Settings.ReplicaLabels.
func SplitNames(lines string) []string {
	return strings.FieldsFunc(lines, func(r rune) bool { return r == '\n' })
}

func sortedNames(names []string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(names))), ", ")
}

func (p Poll) bucket(current entry.Settings) bool {
	has := func(v Values) bool { return v.Bucket }
	fallback := current.Bucket
	if !current.CanServe() {
		// New or old settings may not record the bucket. Assuming one is the safe side of a tie,
		// because local retention then waits for uploads.
		fallback = fallback || slices.ContainsFunc(p.Values, has)
	}
	return elect(p, fallback, false, has)
}

// MajorityHasBucket reports whether a majority has a bucket. Restarting voters count.
func (p Poll) MajorityHasBucket() bool {
	return p.tally(p.Values, p.Restarting).Holds(func(v Values) bool { return v.Bucket })
}

// bucketRetention shortens the retention on fresh reports only. A restarting voter still supports
// the current value, so that a restart does not revoke and repeat deletion marks.
func (p Poll) bucketRetention(current time.Duration) time.Duration {
	fresh := TallyRetention(p.Voters, p.Values).BucketTime
	recent := TallyRetention(p.Voters, slices.Concat(p.Values, p.Restarting)).BucketTime
	switch {
	case fresh.Confirms(orUnlimited(current)):
		return fresh.Age()
	case recent.Confirms(orUnlimited(current)):
		return current
	}
	return recent.Age()
}

// elect returns the value of a majority. Without one it returns current, or the first voter's
// value if isNew is set.
func elect[T comparable](p Poll, current T, isNew bool, field func(Values) T) T {
	votes := make([]T, len(p.Values))
	for i, v := range p.Values {
		votes[i] = field(v)
	}
	if winner, ok := peers.MajorityOf(peers.Tally[T]{Voters: p.Voters, Votes: votes}); ok {
		return winner
	}
	if isNew && len(votes) > 0 {
		return votes[0]
	}
	return current
}
