// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package quarantine

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (

	// announceTimeout is how long new work waits for a peer to acknowledge its announcement. A
	// slower peer still gets announcements, but is not waited for until it responds in time again.
	announceTimeout = 250 * time.Millisecond
	// exchangeTimeout limits one exchange, which continues after work has stopped waiting for it.
	exchangeTimeout = 5 * time.Second
	// firstContactTimeout is how long the first work after startup waits for the initial exchange
	// with the peers.
	firstContactTimeout = time.Second
	// retryInterval is the interval between the exchanges with a peer that is slow or down.
	retryInterval = time.Second
	// updateDelay is how long peers may keep believing that finished work is still running.
	updateDelay = 100 * time.Millisecond
	// heartbeatInterval is the precision with which the next run can tell when this one crashed.
	heartbeatInterval = time.Second

	// noMarks is protocol.Announcement.Marks if no crash is marked.
	noMarks = 1
)

var errPeerStopping = errors.New("the peer is shutting down")

// peer is the known state of another node.
type peer struct {
	contacted     chan struct{} // Closed after the first attempt to contact the peer.
	markContacted func()
	exchanges     *flow.Batcher // Batches the exchanges with the peer.
	run           string        // ID of the peer's current run, or "" until it has responded.
	runSince      time.Time     // When the first message of that run arrived.
	synced        bool          // The latest exchange succeeded.
	slow          bool          // The peer missed announceTimeout and is not waited for.
	crashedAt     time.Time     // The latest result of Liveness.CrashedAt.
	doing         []protocol.InflightWork
	seq           uint64 // Sequence number of the message that reported doing.
	digest        uint64 // Hash of the crashes that the peer knows of.
	marks         uint64 // The peer's last protocol.Announcement.Marks.
}

// hasCrashed reports whether there is proof that the run p.run has crashed.
func (p *peer) hasCrashed() bool { return p.crashedAt.After(p.runSince) }

// Start begins monitoring the peers in the background until Stop is called.
func (q *Quarantine) Start() {
	q.running.Go(q.heartbeatLoop)
	q.running.Go(q.saveLoop)
	q.running.Go(q.followMembers)
	q.running.Go(func() {
		for {
			select {
			case <-q.ctx.Done():
				return
			case <-q.announceNeeded:
			}
			timeutil.Sleep(q.ctx, updateDelay)
			_, _ = q.announcer.Do(q.ctx) // Fails only when stopping.
		}
	})
}

// Stop notifies the peers that this node is shutting down cleanly, and stops monitoring them.
func (q *Quarantine) Stop() error {
	q.mu.Lock()
	q.cancel() // Under mu, so that peerLocked adds no more peers.
	peers := slices.Collect(maps.Values(q.peers))
	q.mu.Unlock()
	q.announcer.Wait()
	q.running.Wait()
	for _, p := range peers {
		p.exchanges.Wait()
	}
	return nil
}

func (q *Quarantine) heartbeatLoop() {
	for ; q.ctx.Err() == nil; timeutil.Sleep(q.ctx, timeutil.Until(heartbeatInterval)) {
		q.opts.File.Beat(memoryUsage(q.opts.Memory))
	}
}

func (q *Quarantine) peer(id string) *peer {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.peerLocked(id)
}

// peerLocked returns the state of a peer and creates it if necessary. It returns nil for
// the local node, and for a new peer after Stop.
func (q *Quarantine) peerLocked(id string) *peer {
	p := q.peers[id]
	if p == nil && id != q.id && q.ctx.Err() == nil {
		p = &peer{contacted: make(chan struct{})}
		p.markContacted = sync.OnceFunc(func() { close(p.contacted) })
		p.exchanges = flow.NewBatcher(q.ctx, func(ctx context.Context) (uint64, error) { q.exchange(ctx, id, p); return 0, nil })
		q.peers[id] = p
		p.exchanges.Begin()
	}
	return p
}

// awaitFirstContact waits for the initial exchange with the live peers, because they may know of
// work that has crashed other nodes.
func (q *Quarantine) awaitFirstContact(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, firstContactTimeout)
	defer cancel()
	for _, id := range q.opts.Roster.Servers() {
		if p := q.peer(id); p != nil {
			select {
			case <-p.contacted:
			case <-ctx.Done():
			}
		}
	}
}

// followMembers keeps q.peers equal to the members, records their crashes, and retries the peers that
// are slow or down, until Stop is called.
func (q *Quarantine) followMembers() {
	for retry := timeutil.Next(retryInterval); ; {
		changed, members := q.opts.Roster.MembersChanged(), q.opts.Roster.Servers()
		q.mu.Lock()
		for _, id := range members {
			q.peerLocked(id)
		}
		for id, p := range q.peers {
			if q.checkCrashLocked(id, p); !slices.Contains(members, id) {
				delete(q.peers, id)
				q.running.Go(p.exchanges.Wait)
			}
		}
		q.mu.Unlock()
		select {
		case <-q.ctx.Done():
			return
		case <-changed:
		case <-retry:
			retry = timeutil.Next(retryInterval)
			q.retryPeers()
			q.logCrashes()
		}
	}
}

func (q *Quarantine) retryPeers() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, p := range q.peers {
		if p.slow || !p.synced {
			p.exchanges.Begin()
		}
	}
}

// announce sends this node's new work to all peers and learns which of it must wait. It includes
// peers that appear to be dead, because they may only have been briefly partitioned.
func (q *Quarantine) announce(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	var all sync.WaitGroup
	q.mu.Lock()
	for _, p := range q.peers {
		if p.slow {
			p.exchanges.Begin()
			continue
		}
		all.Go(func() {
			if _, err := p.exchanges.Do(ctx); err != nil {
				q.mu.Lock()
				p.slow = true
				q.mu.Unlock()
			}
		})
	}
	q.mu.Unlock()
	all.Wait()
}

// exchange sends this node's announcement to one peer and processes the response.
func (q *Quarantine) exchange(ctx context.Context, id string, p *peer) {
	defer p.markContacted()
	start := time.Now()
	response, err := q.send(ctx, id)
	if err == nil {
		q.handleMessage(&response)
	} else if !errors.Is(err, errPeerStopping) {
		q.awaitCrash(ctx, id, p, start.Add(announceTimeout))
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	p.synced, p.slow = err == nil, time.Since(start) > announceTimeout
}

// send sends this node's announcement to one peer and returns the response.
func (q *Quarantine) send(ctx context.Context, id string) (response protocol.Announcement, err error) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	response, err = protocol.AnnounceCall.Do(ctx, q.opts.RPC, id, q.message(nil))
	if _, ok := errors.AsType[*transport.StatusError](err); ok {
		err = errPeerStopping
	}
	return response, err
}

// awaitCrash waits until the deadline for proof that a peer whose connection has just broken has
// crashed. A load balancer may send this node the same work before that proof arrives.
func (q *Quarantine) awaitCrash(ctx context.Context, id string, p *peer, deadline time.Time) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for ctx.Err() == nil {
		changed := q.opts.Roster.MembersChanged()
		q.mu.Lock()
		q.checkCrashLocked(id, p)
		pending := p.synced && !p.hasCrashed()
		q.mu.Unlock()
		if !pending {
			return
		}
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
}

// handleAnnouncement handles a peer's announcement and responds with this node's own.
func (q *Quarantine) handleAnnouncement(_ context.Context, request protocol.Announcement) (response protocol.Announcement, _ error) {
	if q.ctx.Err() != nil { // Send nothing after the shutdown notice.
		return response, transport.ErrShuttingDown
	}
	q.handleMessage(&request)
	response = q.message(&request)
	response.Busy = q.busy(&request)
	return response, nil
}

// message returns this node's current announcement. If it responds to a request, it includes the
// crashes unless the peer has the same ones.
func (q *Quarantine) message(request *protocol.Announcement) protocol.Announcement {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.seq++
	m := protocol.Announcement{Node: q.id, Run: q.opts.File.Run(), Turn: q.seq, Sum: q.digestLocked(), Marks: q.marks}
	for _, t := range q.trials {
		m.Doing = append(m.Doing, t.InflightWork)
	}
	if request != nil && q.differsLocked(request) {
		m.Ends = q.recordsLocked()
	}
	return m
}

// differsLocked reports whether the sender of m knows of other crashes or marks than this node.
func (q *Quarantine) differsLocked(m *protocol.Announcement) bool {
	return m.Sum != q.digestLocked() || m.Marks != 0 && m.Marks != q.marks
}

// busy returns the work in a peer's announcement that this node is already trying. If neither node
// has started it yet, the node with the lower ID goes first.
func (q *Quarantine) busy(of *protocol.Announcement) (out []uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, w := range of.Doing {
		switch t := q.trials[w.ID]; {
		case t == nil:
		case t.started, q.id < of.Node:
			out = append(out, w.ID)
		default:
			t.busy = true
		}
	}
	return out
}

// handleMessage updates the local state from a peer's request or response.
func (q *Quarantine) handleMessage(m *protocol.Announcement) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if p := q.peerLocked(m.Node); p != nil { // The peer may learn of this node first.
		if (m.Sum != p.digest || m.Marks != p.marks) && q.differsLocked(m) {
			q.scheduleAnnounce() // The responses will include the missing crashes.
		}
		if m.Run != p.run {
			q.checkCrashLocked(m.Node, p)
			p.runSince = time.Now()
			q.withdrawLocked(m.Run) // A third node may have inferred a crash.
		}
		if m.Run != p.run || m.Turn > p.seq {
			p.run, p.seq, p.doing, p.digest, p.marks = m.Run, m.Turn, m.Doing, m.Sum, m.Marks
		}
	}
	for _, id := range m.Busy {
		if t := q.trials[id]; t != nil {
			t.busy = true
		}
	}
	for _, e := range m.Ends {
		// The member table of this node decides about the peers that it has met.
		if p := q.peers[e.Node]; e.Guessed && p != nil && p.run == e.Run && !p.hasCrashed() {
			continue
		}
		q.addLocked(Crash{CrashRecord: e})
	}
	q.markReplacedLocked(m)
}

// markReplacedLocked marks the inferred crashes of earlier runs of m's sender, once this node has
// all of the sender's reports.
func (q *Quarantine) markReplacedLocked(m *protocol.Announcement) {
	if m.Sum != q.digestLocked() {
		return
	}
	for run, e := range q.crashes {
		if e.Guessed && e.Node == m.Node && run != m.Run {
			e.replaced = true
			q.crashes[run] = e
		}
	}
}

// checkCrashLocked records the crash of a peer if the member table has proof of one, and withdraws it
// if the table has since heard of the same run. A firewall can refuse connections, too.
func (q *Quarantine) checkCrashLocked(id string, p *peer) {
	at := q.opts.Roster.CrashedAt(id)
	if at.Equal(p.crashedAt) {
		return
	}
	p.crashedAt = at
	if at.IsZero() {
		q.withdrawLocked(p.run)
	} else if p.hasCrashed() {
		q.addLocked(Crash{
			Node: id, InflightCrash: protocol.InflightCrash{Run: p.run, At: at.UTC(), Doing: p.doing},
			Guessed: true, Witnessed: true, exact: true,
		})
		p.doing = nil
	}
}

// withdrawLocked forgets the inferred crash of a run that has turned out to be alive.
func (q *Quarantine) withdrawLocked(run string) {
	if e, ok := q.crashes[run]; ok && e.Guessed {
		delete(q.crashes, run)
		q.changedLocked()
	}
}
