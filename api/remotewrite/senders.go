// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"hash/maphash"
	"net"
	"net/http"
	"strings"
	"time"
)

// sendersPerGeneration limits the memory of senderTable to about 5 MiB.
const sendersPerGeneration = 1 << 15

// senderTable measures how long senders pause between an answer and their next write. It recognizes
// a sender in two ways, and each is enough to show a pause:
//
//   - By its address, which proxies pass on in X-Forwarded-For. If senders share an address, their
//     pauses only seem shorter.
//   - By a connection that carries the same series each time, for the senders behind a NAT. The
//     connection alone shows nothing, because a proxy can spread a busy sender over many of them.
//
// It forgets the senders that have been silent for longest. Not safe for concurrent use.
type senderTable struct {
	seed              maphash.Seed
	current, previous map[uint64]senderState // by the hash of an address
}

type senderState struct {
	active time.Time     // the last write or answer
	pause  time.Duration // the pause before the last write, or 0 if it is unknown
	series uint64        // only set for a connection
}

// sender holds the keys of one sender in a senderTable.
type sender struct {
	address    uint64
	connection uint64 // 0 if the connection is that of a proxy
}

func newSenderTable() *senderTable {
	return &senderTable{seed: maphash.MakeSeed(), current: map[uint64]senderState{}}
}

// identify returns the sender of r. A forged header can only change the latency of a write.
func (t *senderTable) identify(r *http.Request) sender {
	if proxied := r.Header["X-Forwarded-For"]; len(proxied) > 0 {
		// Only the first address is the same on each route through several proxies.
		client, _, _ := strings.Cut(proxied[0], ",")
		return sender{address: maphash.String(t.seed, client)}
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr) // Without a port, all share the empty address.
	return sender{address: maphash.String(t.seed, host), connection: maphash.String(t.seed, r.RemoteAddr)}
}

// wrote records a write, of which series is a fingerprint. It returns the shorter of the sender's
// last two pauses, because the first write of a burst also follows a long one.
func (t *senderTable) wrote(s sender, series uint64, now time.Time) time.Duration {
	pause := t.recordWrite(s.address, 0, now)
	if s.connection != 0 {
		pause = max(pause, t.recordWrite(s.connection, series, now))
	}
	return pause
}

func (t *senderTable) recordWrite(key, series uint64, now time.Time) time.Duration {
	next := senderState{active: now, series: series}
	last, known := t.get(key)
	if known && last.series == series {
		next.pause = now.Sub(last.active)
	}
	t.put(key, next)
	return min(last.pause, next.pause)
}

// answered records the end of a write, so that a slow commit does not count as a pause.
func (t *senderTable) answered(s sender, now time.Time) {
	for _, key := range [...]uint64{s.address, s.connection} {
		if state, known := t.get(key); known {
			state.active = now
			t.put(key, state)
		}
	}
}

func (t *senderTable) get(key uint64) (senderState, bool) {
	state, known := t.current[key]
	if !known {
		state, known = t.previous[key]
	}
	return state, known
}

func (t *senderTable) put(key uint64, state senderState) {
	t.current[key] = state
	if len(t.current) >= sendersPerGeneration {
		t.current, t.previous = map[uint64]senderState{}, t.current
	}
}
