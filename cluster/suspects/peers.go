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

	// heardIn bounds how long work waits until another node has heard of it. One that needs longer is told all the same, and waited for
	// again when it has answered in time.
	heardIn = 250 * time.Millisecond
	// quickIn bounds the first attempts to ask one. A connection from before an outage of the network hangs for seconds; the next attempt takes another.
	quickIn = 70 * time.Millisecond
	// lostIn bounds the answer of one that is not waited for.
	lostIn = 5 * time.Second
	// metIn bounds how long the first work after a start waits for the first words of the others.
	metIn = time.Second
	// againIn is the pause before a node is asked again that does not answer.
	againIn = 250 * time.Millisecond
	// tidyIn is how long the others may believe that finished work goes on.
	tidyIn = 100 * time.Millisecond
	// beatEvery is how exactly the next start knows when this one ended.
	beatEvery = time.Second

	maxMessage = 16 << 20
	farewell   = "orderly"
)

// peer is another node.
type peer struct {
	met   chan struct{} // closed when it has been asked once
	tell  *flow.Batcher // asks it
	run   string        // "" until it has answered
	alive bool
	slow  bool // it has not answered in time, and is not waited for
	doing []active.Work
	turn  uint64 // of the message that told
	sum   uint64 // of the ends that it knows
}

// message is what a node does for the first time. The answer is of the same form.
type message struct {
	Node  string        `json:"node"`
	Run   string        `json:"run"`
	Turn  uint64        `json:"turn"` // counts the messages of a run: they may overtake each other
	Doing []active.Work `json:"doing,omitempty"`
	// Sum is of the ends that the node knows. They are in the answer if the sums differ.
	Sum  uint64   `json:"sum,string"`
	Ends []Ending `json:"ends,omitempty"`
	// Busy are those of the asked works that the asking one must wait for.
	Busy []uint64 `json:"busy,omitempty"`
}

// Start looks at the other nodes until Stop.
func (s *Suspects) Start() {
	s.running.Go(s.beat)
	s.running.Go(func() {
		for tick := time.Tick(time.Second); ; {
			changed := s.opts.Cluster.MembersChanged()
			for _, id := range s.opts.Cluster.Servers() {
				s.peer(id)
			}
			select {
			case <-s.ctx.Done():
				return
			case <-changed:
			case <-tick: // the members of the Raft configuration change without a word
			}
		}
	})
	s.running.Go(func() {
		for {
			select {
			case <-s.ctx.Done():
				return
			case <-s.stale:
			}
			cluster.Sleep(s.ctx, tidyIn)
			_, _ = s.tell.Do(s.ctx) // ends with the context's error
		}
	})
}

// Stop tells the others that this node ends in an orderly way.
func (s *Suspects) Stop() error {
	s.mu.Lock()
	s.cancel() // peer begins nothing any more
	s.mu.Unlock()
	s.tell.Wait()
	s.running.Wait()
	return nil
}

func (s *Suspects) beat() {
	for ; s.ctx.Err() == nil; cluster.Sleep(s.ctx, beatEvery) {
		s.opts.File.Beat(used())
	}
}

func (s *Suspects) peer(id string) *peer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.peerLocked(id)
}

// peerLocked returns what is known of another member, which is watched from then on. It is nil for this node itself, and at the end.
func (s *Suspects) peerLocked(id string) *peer {
	p := s.peers[id]
	if p == nil && id != s.id && s.ctx.Err() == nil {
		p = &peer{met: make(chan struct{})}
		p.tell = flow.NewBatcher(s.ctx, func(ctx context.Context) (uint64, error) { s.ask(ctx, id, p); return 0, nil })
		s.peers[id] = p
		s.running.Go(func() { s.watch(id, p) })
	}
	return p
}

// meet waits for the first words of the nodes that live: they may know what has ended others.
func (s *Suspects) meet(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, metIn)
	defer cancel()
	for _, id := range s.opts.Cluster.Servers() {
		if p := s.peer(id); p != nil {
			select {
			case <-p.met:
			case <-ctx.Done():
			}
		}
	}
}

// watch notices within a moment when a node ends, for as long as it is a member.
func (s *Suspects) watch(id string, p *peer) {
	met := sync.OnceFunc(func() { close(p.met) })
	defer met()
	defer func() {
		s.mu.Lock()
		delete(s.peers, id)
		s.mu.Unlock()
		p.tell.Wait()
	}()
	for s.ctx.Err() == nil && slices.Contains(s.opts.Cluster.Servers(), id) {
		resp, err := s.opts.Cluster.AskPeer(s.ctx, id, http.MethodGet, alivePath, nil, nil)
		if err == nil && resp.StatusCode == http.StatusOK {
			_, _ = p.tell.Do(s.ctx) // ends with the context's error
			met()
			word, err := io.ReadAll(io.LimitReader(resp.Body, int64(len(farewell))))
			resp.Body.Close()
			if s.ctx.Err() == nil {
				s.lose(id, p, err == nil && string(word) == farewell)
			}
		}
		met()
		cluster.Sleep(s.ctx, againIn)
	}
}

// serveAlive answers when this node ends in an orderly way.
func (s *Suspects) serveAlive(w http.ResponseWriter, r *http.Request) {
	rc := http.NewResponseController(w)
	_ = rc.SetReadDeadline(time.Time{})
	if rc.Flush() != nil {
		return
	}
	select {
	case <-s.ctx.Done():
		_, _ = io.WriteString(w, farewell)
	case <-r.Context().Done():
	}
}

// exchange tells all nodes what this one tries, and hears which of it must wait. One that seems to have ended may only have been cut off a moment ago.
func (s *Suspects) exchange(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, heardIn)
	defer cancel()
	var all sync.WaitGroup
	s.mu.Lock()
	for _, p := range s.peers {
		if p.slow {
			p.tell.Begin()
			continue
		}
		all.Go(func() {
			if _, err := p.tell.Do(ctx); err != nil {
				s.mu.Lock()
				p.slow = true
				s.mu.Unlock()
			}
		})
	}
	s.mu.Unlock()
	all.Wait()
}

func (s *Suspects) ask(ctx context.Context, id string, p *peer) {
	start := time.Now()
	question, _ := json.Marshal(s.message(false)) // never fails
	var answer message
	var stopping, late bool
	var err error
	for _, patience := range []time.Duration{quickIn, quickIn, lostIn} {
		if answer, stopping, late, err = s.askOnce(ctx, id, question, patience); !late {
			break
		}
	}
	switch {
	case stopping:
		s.lose(id, p, true)
		return
	case err == nil:
		s.hear(&answer)
	case !late: // the connection broke, and a balancer may be as quick as this
		s.lose(id, p, false)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.slow = time.Since(start) > heardIn; p.slow {
		s.retell() // until it is in time
	}
}

// askOnce tells of an error whether the answer came too late.
func (s *Suspects) askOnce(ctx context.Context, id string, question []byte, patience time.Duration) (answer message, stopping, late bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	resp, err := s.opts.Cluster.AskPeer(ctx, id, http.MethodPost, workPath, nil, bytes.NewReader(question))
	if err == nil {
		stopping = resp.StatusCode != http.StatusOK
		err = json.NewDecoder(io.LimitReader(resp.Body, maxMessage)).Decode(&answer)
		resp.Body.Close()
	}
	return answer, stopping, err != nil && ctx.Err() != nil, err
}

func (s *Suspects) serveWork(w http.ResponseWriter, r *http.Request) {
	if s.ctx.Err() != nil { // the farewell was the last word
		http.Error(w, farewell, http.StatusServiceUnavailable)
		return
	}
	var question message
	if err := json.NewDecoder(io.LimitReader(r.Body, maxMessage)).Decode(&question); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.hear(&question)
	answer := s.message(question.Sum != s.sum())
	answer.Busy = s.busy(&question)
	_ = json.NewEncoder(w).Encode(answer) // whoever has left asks again
}

// message is what this node tells of itself.
func (s *Suspects) message(withEnds bool) message {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.turn++
	m := message{Node: s.id, Run: s.opts.File.Run(), Turn: s.turn, Sum: s.sumLocked()}
	for _, t := range s.tries {
		m.Doing = append(m.Doing, t.Work)
	}
	if withEnds {
		m.Ends = s.endings()
	}
	return m
}

// busy returns the works of another node that this one tries already. Where both only ask, the one with the lower id goes first.
func (s *Suspects) busy(of *message) (out []uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range of.Doing {
		switch t := s.tries[w.ID]; {
		case t == nil:
		case t.going, s.id < of.Node:
			out = append(out, w.ID)
		default:
			t.busy = true
		}
	}
	return out
}

// hear takes over what another node tells.
func (s *Suspects) hear(m *message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.peerLocked(m.Node); p != nil { // it may know of this node first
		if m.Sum != p.sum && m.Sum != s.sumLocked() {
			s.retell() // the answers bring what is missing here
		}
		if m.Run != p.run || m.Turn > p.turn {
			p.run, p.turn, p.doing, p.sum = m.Run, m.Turn, m.Doing, m.Sum
		}
		p.alive = true
	}
	for _, id := range m.Busy {
		if t := s.tries[id]; t != nil {
			t.busy = true
		}
	}
	if e, ok := s.ends[m.Run]; ok && e.Guessed { // it lives: only the way to it was cut
		delete(s.ends, m.Run)
	}
	for _, e := range m.Ends {
		s.addLocked(e)
	}
}

// lose notes that a node does not answer any more.
func (s *Suspects) lose(id string, p *peer, orderly bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !p.alive {
		return
	}
	p.alive = false
	if !orderly {
		s.addLocked(Ending{Node: id, Guessed: true, End: active.End{Run: p.run, At: time.Now().UTC(), Doing: p.doing}})
	}
	p.doing = nil
}
