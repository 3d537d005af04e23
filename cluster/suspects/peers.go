// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package suspects

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/internal/util/active"
)

const (
	workPath  = "/active/work"
	alivePath = "/active/alive"

	// announceTimeout is how long new work waits for a peer to acknowledge its announcement. A
	// slower peer still gets announcements, but is not waited for until it responds in time again.
	announceTimeout = 250 * time.Millisecond
	// quickAttemptTimeout is the time limit for the first two attempts to reach a peer. A
	// connection from before a network outage hangs for seconds, whereas a retry uses another
	// connection.
	quickAttemptTimeout = 70 * time.Millisecond
	// lastAttemptTimeout is the time limit for the final attempt, which work does not wait for.
	lastAttemptTimeout = 5 * time.Second
	// firstContactTimeout is how long the first work after startup waits for the initial exchange
	// with the peers.
	firstContactTimeout = time.Second
	// reconnectInterval is the delay before retrying an unresponsive peer.
	reconnectInterval = 250 * time.Millisecond
	// updateDelay is how long peers may keep believing that finished work is still running.
	updateDelay = 100 * time.Millisecond
	// heartbeatInterval is the precision with which the next run can tell when this one crashed.
	heartbeatInterval = time.Second

	maxMessage     = 16 << 20
	shutdownNotice = "orderly"
	// noMarks is message.Marks if no crash is marked.
	noMarks = 1
)

// peer is the known state of another node.
type peer struct {
	contacted chan struct{} // Closed after the first attempt to contact the peer.
	exchanges *flow.Batcher // Batches the exchanges with the peer.
	run       string        // ID of the peer's current run, or "" until it has responded.
	alive     bool
	slow      bool // The peer missed announceTimeout and is not waited for.
	doing     []active.Work
	seq       uint64 // Sequence number of the message that reported doing.
	digest    uint64 // Hash of the crashes that the peer knows of.
	marks     uint64 // The peer's last message.Marks.
}

// message announces the new work that a node is running. Requests and responses have the same form.
type message struct {
	Node string `json:"node"`
	Run  string `json:"run"`
	// Sequence number within a run, because messages can be reordered.
	Turn  uint64        `json:"turn"`
	Doing []active.Work `json:"doing,omitempty"`
	// Sum is the hash of the crashes that the sender knows of. A response includes the crashes in
	// Ends if the hashes differ.
	Sum  uint64  `json:"sum,string"`
	Ends []Crash `json:"ends,omitempty"`
	// Marks is like Sum, for Crash.Witnessed and Crash.Cleared. It is 0 from older versions.
	Marks uint64 `json:"marks,string,omitempty"`
	// Busy lists the announced work that the requesting node must wait for.
	Busy []uint64 `json:"busy,omitempty"`
}

// Start begins monitoring the peers in the background until Stop is called.
func (q *Quarantine) Start() {
	q.running.Go(q.heartbeatLoop)
	q.running.Go(q.saveLoop)
	q.running.Go(func() {
		for tick := time.Tick(time.Second); ; {
			changed := q.opts.Cluster.MembersChanged()
			for _, id := range q.opts.Cluster.Servers() {
				q.peer(id)
			}
			select {
			case <-q.ctx.Done():
				return
			case <-changed:
			case <-tick: // Changes to the Raft configuration are not signaled.
			}
		}
	})
	q.running.Go(func() {
		for {
			select {
			case <-q.ctx.Done():
				return
			case <-q.announceNeeded:
			}
			cluster.Sleep(q.ctx, updateDelay)
			_, _ = q.announcer.Do(q.ctx) // Fails only when stopping.
		}
	})
}

// Stop notifies the peers that this node is shutting down cleanly, and stops monitoring them.
func (q *Quarantine) Stop() error {
	q.mu.Lock()
	q.cancel() // Under mu, so that peerLocked starts no more goroutines.
	q.mu.Unlock()
	q.announcer.Wait()
	q.running.Wait()
	return nil
}

func (q *Quarantine) heartbeatLoop() {
	for ; q.ctx.Err() == nil; cluster.Sleep(q.ctx, heartbeatInterval) {
		q.opts.File.Beat(memoryUsage(q.opts.Memory))
	}
}

func (q *Quarantine) peer(id string) *peer {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.peerLocked(id)
}

// peerLocked returns the state of a peer and starts watching it if necessary. It returns nil for
// the local node, and for a new peer after Stop.
func (q *Quarantine) peerLocked(id string) *peer {
	p := q.peers[id]
	if p == nil && id != q.id && q.ctx.Err() == nil {
		p = &peer{contacted: make(chan struct{})}
		p.exchanges = flow.NewBatcher(q.ctx, func(ctx context.Context) (uint64, error) { q.exchange(ctx, id, p); return 0, nil })
		q.peers[id] = p
		q.running.Go(func() { q.watch(id, p) })
	}
	return p
}

// awaitFirstContact waits for the initial exchange with the live peers, because they may know of
// work that has crashed other nodes.
func (q *Quarantine) awaitFirstContact(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, firstContactTimeout)
	defer cancel()
	for _, id := range q.opts.Cluster.Servers() {
		if p := q.peer(id); p != nil {
			select {
			case <-p.contacted:
			case <-ctx.Done():
			}
		}
	}
}

// watch holds a request to a peer open to detect its exit immediately. It returns when the peer is
// no longer a member.
func (q *Quarantine) watch(id string, p *peer) {
	markContacted := sync.OnceFunc(func() { close(p.contacted) })
	defer markContacted()
	defer func() {
		q.mu.Lock()
		delete(q.peers, id)
		q.mu.Unlock()
		p.exchanges.Wait()
	}()
	for q.ctx.Err() == nil && slices.Contains(q.opts.Cluster.Servers(), id) {
		resp, err := q.opts.Cluster.AskPeer(q.ctx, id, http.MethodGet, alivePath, nil, nil)
		if err == nil && resp.StatusCode == http.StatusOK {
			_, _ = p.exchanges.Do(q.ctx) // Fails only when stopping.
			markContacted()
			notice, err := io.ReadAll(io.LimitReader(resp.Body, int64(len(shutdownNotice))))
			resp.Body.Close()
			if q.ctx.Err() == nil {
				q.markDown(id, p, err == nil && string(notice) == shutdownNotice)
			}
		}
		markContacted()
		cluster.Sleep(q.ctx, reconnectInterval)
	}
}

// serveAlive holds the response open, and writes shutdownNotice when this node shuts down cleanly.
func (q *Quarantine) serveAlive(w http.ResponseWriter, r *http.Request) {
	rc := http.NewResponseController(w)
	_ = rc.SetReadDeadline(time.Time{})
	if rc.Flush() != nil {
		return
	}
	select {
	case <-q.ctx.Done():
		_, _ = io.WriteString(w, shutdownNotice)
	case <-r.Context().Done():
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
	start := time.Now()
	request, _ := json.Marshal(q.message(nil)) // Never fails.
	var response message
	var stopping, late bool
	var err error
	for _, timeout := range []time.Duration{quickAttemptTimeout, quickAttemptTimeout, lastAttemptTimeout} {
		if response, stopping, late, err = q.exchangeOnce(ctx, id, request, timeout); !late {
			break
		}
	}
	switch {
	case stopping:
		q.markDown(id, p, true)
		return
	case err == nil:
		q.handleMessage(&response)
	// The connection broke. Record the crash now, because a load balancer may fail over just as
	// quickly.
	case !late:
		q.markDown(id, p, false)
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if p.slow = time.Since(start) > announceTimeout; p.slow {
		q.scheduleAnnounce() // Retry until the peer responds in time.
	}
}

// exchangeOnce sends one request to a peer. stopping is true if the peer is shutting down, and late
// is true if err is a timeout.
func (q *Quarantine) exchangeOnce(
	ctx context.Context, id string, request []byte, timeout time.Duration,
) (response message, stopping, late bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resp, err := q.opts.Cluster.AskPeer(ctx, id, http.MethodPost, workPath, nil, bytes.NewReader(request))
	if err == nil {
		stopping = resp.StatusCode != http.StatusOK
		err = json.NewDecoder(io.LimitReader(resp.Body, maxMessage)).Decode(&response)
		resp.Body.Close()
	}
	return response, stopping, err != nil && ctx.Err() != nil, err
}

// serveWork handles a peer's announcement and responds with this node's own.
func (q *Quarantine) serveWork(w http.ResponseWriter, r *http.Request) {
	if q.ctx.Err() != nil { // Send nothing after the shutdown notice.
		http.Error(w, shutdownNotice, http.StatusServiceUnavailable)
		return
	}
	var request message
	if err := json.NewDecoder(io.LimitReader(r.Body, maxMessage)).Decode(&request); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	q.handleMessage(&request)
	response := q.message(&request)
	response.Busy = q.busy(&request)
	_ = json.NewEncoder(w).Encode(response) // On failure, the peer retries.
}

// message returns this node's current announcement. If it responds to a request, it includes the
// crashes unless the peer has the same ones.
func (q *Quarantine) message(request *message) message {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.seq++
	m := message{Node: q.id, Run: q.opts.File.Run(), Turn: q.seq, Sum: q.digestLocked(), Marks: q.marks}
	for _, t := range q.trials {
		m.Doing = append(m.Doing, t.Work)
	}
	if request != nil && q.differsLocked(request) {
		m.Ends = q.crashesLocked()
	}
	return m
}

// differsLocked reports whether the sender of m knows of other crashes or marks than this node.
func (q *Quarantine) differsLocked(m *message) bool {
	return m.Sum != q.digestLocked() || m.Marks != 0 && m.Marks != q.marks
}

// busy returns the work in a peer's announcement that this node is already trying. If neither node
// has started it yet, the node with the lower ID goes first.
func (q *Quarantine) busy(of *message) (out []uint64) {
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
func (q *Quarantine) handleMessage(m *message) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if p := q.peerLocked(m.Node); p != nil { // The peer may learn of this node first.
		if (m.Sum != p.digest || m.Marks != p.marks) && q.differsLocked(m) {
			q.scheduleAnnounce() // The responses will include the missing crashes.
		}
		if m.Run != p.run || m.Turn > p.seq {
			p.run, p.seq, p.doing, p.digest, p.marks = m.Run, m.Turn, m.Doing, m.Sum, m.Marks
		}
		p.alive = true
	}
	for _, id := range m.Busy {
		if t := q.trials[id]; t != nil {
			t.busy = true
		}
	}
	if e, ok := q.crashes[m.Run]; ok && e.Guessed { // The node is alive and was only partitioned.
		delete(q.crashes, m.Run)
		q.changedLocked()
	}
	for _, e := range m.Ends {
		e.Witnessed = e.Witnessed || e.Guessed && m.Marks == 0 // Older versions do not set it.
		q.addLocked(e)
	}
}

// markDown records that a peer has stopped responding, and infers a crash unless it shut down
// cleanly.
func (q *Quarantine) markDown(id string, p *peer, orderly bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !p.alive {
		return
	}
	p.alive = false
	if !orderly {
		q.addLocked(Crash{
			Node: id, End: active.Crash{Run: p.run, At: time.Now().UTC(), Doing: p.doing},
			Guessed: true, Witnessed: true, exact: true,
		})
	}
	p.doing = nil
}
