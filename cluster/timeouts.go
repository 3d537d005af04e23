// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import "time"

// timeouts derives the timeouts between nodes from cluster.Config.ElectionTimeout.
type timeouts time.Duration

// election is how long a node may be silent before it counts as down.
func (t timeouts) election() time.Duration { return time.Duration(t) }

// stall is how long a leader that still sends heartbeats may make no progress before it is replaced.
// It is longer than election, because overload looks the same.
func (t timeouts) stall() time.Duration { return t.election() * 3 / 2 }

// overload is how long a node that has used up its CPU quota does not blame a stall on the leader.
func (t timeouts) overload() time.Duration { return 12 * t.election() }

// settle is how long a successor waits for the opinion of the remaining voters.
func (t timeouts) settle() time.Duration { return t.election() / 10 }

// deposed is how long a node that has failed as the leader does not replace a stalled one.
func (t timeouts) deposed() time.Duration { return 24 * t.election() }

// campaign is the least time that the given election since the last leader may take. It doubles
// each time, because the candidate and its voters must each sync their disks six times. With the
// default timeout, elections therefore succeed even if every sync takes 500 ms.
func (t timeouts) campaign(number uint64) time.Duration { return t.election() << min(number, 3) }

// request limits one request to another node, including the wait for an election.
func (t timeouts) request() time.Duration { return max(defaultTimeout, 2*t.election()) }

// reconnect is how long the peers of a node that has started may need to reach it, because a request
// to its previous address has to time out first.
func (t timeouts) reconnect() time.Duration { return 2 * t.election() }

// restartGrace is how long a voter that stopped responding is assumed to be restarting.
const restartGrace = 2 * time.Minute
