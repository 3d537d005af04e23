// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package suspects keeps one cause from ending all nodes. Work that others ask for (scrapes, rules, reads, writes) is noted where the
// next start finds it, and the nodes tell each other what was under way when one of them ended suddenly. What was under way at two such
// ends is held back, and then tried by one node alone.
//
// A balancer brings a query to the next node within a millisecond, long before the first one has started again. So a node that begins
// work which has not ended well here since the last sudden end tells the others beforehand, and waits until they have heard it. Known
// work costs no message.
package suspects

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/internal/util/active"
)

// Kind is a kind of work.
type Kind string

// The kinds.
const (
	Scrape Kind = "scrape" // of a target, by job and URL
	Rule   Kind = "rule"
	Read   Kind = "read"
	Write  Kind = "write" // no two are alike, so all are new
)

const (
	// patience is how long work waits for a node that tries the same for the first time.
	patience = time.Second
	// askAgain is the pause between two questions whether it still does.
	askAgain = 20 * time.Millisecond
	// maxGood bounds what is remembered as having ended well.
	maxGood = 100_000
)

// ErrHeld is why work is not begun that two nodes may have died of.
var ErrHeld = errors.New("held back")

// Cluster is what this package needs of *cluster.Node.
type Cluster interface {
	ID() string
	// Servers are all members. Gossip may need 10 s after an outage of the network to know those again that live.
	Servers() []string
	MembersChanged() <-chan struct{}
	HandlePeers(pattern string, h http.Handler)
	AskPeer(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error)
	Show(name string, value func() any)
}

// Options configure Suspects.
type Options struct {
	Cluster Cluster
	// Dir keeps how this node has ended before.
	Dir string
	// File notes what this node is doing; may be nil. Last is what the former run has left there, nil if it ended in an orderly way.
	File       *active.File
	Last       *active.End
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Suspects knows what may end a node. Goroutine-safe; a nil one lets everything pass.
type Suspects struct {
	opts    Options
	id      string // of this node
	held    *prometheus.CounterVec
	tell    *flow.Batcher // tells the others what begins here
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
	stale   chan struct{} // the others should hear again what this node does

	mu    sync.Mutex // protects the following
	good  map[uint64]struct{}
	tries map[uint64]*try // first attempts of this node
	peers map[string]*peer
	turn  uint64            // of the last message
	ends  map[string]Ending // by run
	// newest is when the newest of them was.
	newest time.Time
}

// try is work that has not ended well on this node since the last sudden end of any.
type try struct {
	active.Work
	callers int
	begun   chan struct{} // closed when this node may begin
	going   bool          // else it still gives way
	busy    bool          // another node tries it, or goes first
}

// New registers what other nodes ask. Start begins to look at them.
func New(o Options) *Suspects {
	s := &Suspects{
		opts: o, id: o.Cluster.ID(), held: newMetric(o.Registerer), stale: make(chan struct{}, 1),
		good: map[uint64]struct{}{}, tries: map[uint64]*try{}, peers: map[string]*peer{}, ends: map[string]Ending{},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.tell = flow.NewBatcher(s.ctx, func(ctx context.Context) (uint64, error) { s.exchange(ctx); return 0, nil })
	s.remember(filepath.Join(o.Dir, endsFile))
	o.Cluster.HandlePeers(workPath, http.HandlerFunc(s.serveWork))
	o.Cluster.HandlePeers(alivePath, http.HandlerFunc(s.serveAlive))
	o.Cluster.Show("last_end", func() any { return o.Last })
	o.Cluster.Show("held_back", func() any { return s.heldNow(time.Now()) })
	return s
}

// Begin notes that work begins. It returns what notes the end, or an error that wraps ErrHeld. Work that this node does not know yet waits
// until the others have heard of it.
func (s *Suspects) Begin(ctx context.Context, kind Kind, name string) (end func(), err error) {
	if s == nil {
		return func() {}, nil
	}
	id := active.ID(string(kind), name)
	s.mu.Lock()
	_, known := s.good[id]
	calm := kind == Write && time.Since(s.newest) > together // all writes are new: to tell the others of each one needs a reason
	s.mu.Unlock()
	tried := !known && !calm
	if tried {
		if err := s.attempt(ctx, active.Work{ID: id, Kind: string(kind), Name: active.Cut(name, maxName), First: true}); err != nil {
			return nil, err
		}
	}
	slot := s.opts.File.Begin(id, string(kind), name, !known)
	plant.Deadly(string(kind), name)
	return func() {
		s.opts.File.End(slot)
		if tried {
			s.finish(id, kind != Write)
		}
	}, nil
}

// attempt returns when this node may try the work, and the others know that it does.
func (s *Suspects) attempt(ctx context.Context, w active.Work) error {
	if err := s.suspicion(w, true); err != nil {
		return err
	}
	s.meet(ctx)
	s.mu.Lock()
	t, others := s.tries[w.ID], true
	if t == nil {
		w.Since = time.Now().UTC()
		t, others = &try{Work: w, begun: make(chan struct{})}, false
		s.tries[w.ID] = t
	}
	t.callers++
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	alone := true
	if others { // of this node: one of them asks for all
		select {
		case <-t.begun:
		case <-ctx.Done():
		}
	} else {
		alone = s.askLeave(ctx, t)
	}
	err := s.suspicion(w, alone) // the others may have ended meanwhile
	if err != nil {
		s.finish(w.ID, false)
	}
	return err
}

// askLeave returns when no other node tries the same. alone is false if one still does after all patience.
func (s *Suspects) askLeave(ctx context.Context, t *try) (alone bool) {
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		close(t.begun)
		t.going = true
	}()
	for {
		s.mu.Lock()
		t.busy = false
		s.mu.Unlock()
		if _, err := s.tell.Do(ctx); err != nil {
			return !errors.Is(err, context.DeadlineExceeded)
		}
		s.mu.Lock()
		if alone = !t.busy; alone {
			t.going = true // before anybody else may ask
		}
		s.mu.Unlock()
		if alone {
			return true
		}
		cluster.Sleep(ctx, askAgain)
	}
}

// finish ends one caller's part in a try.
func (s *Suspects) finish(id uint64, well bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.tries[id]
	if t == nil {
		return
	}
	if t.callers--; t.callers == 0 {
		delete(s.tries, id)
		s.retell()
	}
	if well {
		if len(s.good) >= maxGood {
			clear(s.good)
		}
		s.good[id] = struct{}{}
	}
}

// retell has the others told soon, without anybody waiting for it.
func (s *Suspects) retell() {
	select {
	case s.stale <- struct{}{}:
	default:
	}
}

// suspicion is nil if the work may be tried now. alone tells that no other node tries it.
func (s *Suspects) suspicion(w active.Work, alone bool) error {
	s.mu.Lock()
	v := judge(s.endings(), w.ID)
	s.mu.Unlock()
	var why string
	switch {
	case len(v.nodes) < 2:
		return nil
	case time.Now().Before(v.until):
		why = "one node tries it again after " + v.until.UTC().Format(time.RFC3339)
	case !alone:
		why = "another node is trying it"
	default:
		return nil
	}
	s.held.WithLabelValues(w.Kind).Inc()
	return fmt.Errorf("%w: this was under way when node %s ended suddenly; %s", ErrHeld, strings.Join(v.nodes, " and then node "), why)
}
