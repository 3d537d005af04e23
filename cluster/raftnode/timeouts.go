// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import "time"

// Timeouts derives the timeouts between nodes from cluster.Config.ElectionTimeout.
type Timeouts time.Duration

// Election is how long a node may be silent before it counts as down.
func (t Timeouts) Election() time.Duration { return time.Duration(t) }

// Stall is how long a leader that still sends heartbeats may make no progress before it is replaced.
// It is longer than election, because overload looks the same.
func (t Timeouts) Stall() time.Duration { return t.Election() * 3 / 2 }

// QuotaCheck is the stall from which a follower checks its CPU quota. It exceeds the time between two
// reports of a healthy leader, so an idle node reads no cgroup files. It is well below Stall, because
// the check needs two readings that are a second apart.
func (t Timeouts) QuotaCheck() time.Duration { return t.Election() / 2 }

// Overload is how long a node that has used up its CPU quota does not blame a stall on the leader.
func (t Timeouts) Overload() time.Duration { return 12 * t.Election() }

// Settle is how long a successor waits for the opinion of the remaining voters.
func (t Timeouts) Settle() time.Duration { return t.Election() / 10 }

// Deposed is how long a node that has failed as the leader does not replace a stalled one.
func (t Timeouts) Deposed() time.Duration { return 24 * t.Election() }

// Campaign is the least time that the given election since the last leader may take. It doubles
// each time, because the candidate and its voters must each sync their disks six times. With the
// default timeout, elections therefore succeed even if every sync takes 500 ms.
func (t Timeouts) Campaign(number uint64) time.Duration { return t.Election() << min(number, 3) }

// Request limits one request to another node, including the wait for an election.
func (t Timeouts) Request() time.Duration { return max(DefaultTimeout, 2*t.Election()) }

// Reconnect is how long the peers of a node that has started may need to reach it, because a request
// to its previous address has to time out first.
func (t Timeouts) Reconnect() time.Duration { return 2 * t.Election() }

// RestartGrace is how long a voter that stopped responding is assumed to be restarting.
const RestartGrace = 2 * time.Minute
