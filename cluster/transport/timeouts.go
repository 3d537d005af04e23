// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import "time"

// defaultElectionTimeout applies if Config.ElectionTimeout is 0.
const defaultElectionTimeout = 5 * time.Second

// timeouts are the time limits of a Transport. All scale with the election timeout.
type timeouts struct {
	// connect limits the TCP handshake. It is short because the peer's kernel responds however busy
	// the process is, and because TCP retransmits a SYN at ever longer intervals.
	connect time.Duration
	// handshake limits the TLS handshake, which needs CPU time on both sides. Giving up on a starved
	// peer would only make it repeat the work.
	handshake time.Duration
	// check is the interval of the watchdog.
	check time.Duration
	// pingAfter is how long an HTTP/2 connection may be silent before it sends a ping, so that the
	// watchdog has data to judge by. pingTimeout covers what the watchdog cannot see, such as a dead
	// connection behind a TCP proxy.
	pingAfter, pingTimeout time.Duration
}

func newTimeouts(election time.Duration) timeouts {
	return timeouts{
		connect: max(election*2/5, time.Second), handshake: 2 * election, check: max(election/10, 500*time.Millisecond),
		pingAfter: election, pingTimeout: 3 * election,
	}
}

// MaxDialTime returns the longest time that Dial takes.
func (tr *Transport) MaxDialTime() time.Duration { return tr.timeouts.connect + tr.timeouts.handshake }

// ElectionTimeout returns Config.ElectionTimeout, from which the protocols on this Transport derive
// their timeouts.
func (tr *Transport) ElectionTimeout() time.Duration { return tr.config.ElectionTimeout }
