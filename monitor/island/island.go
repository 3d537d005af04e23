// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package island keeps monitoring alive on a node that reaches no majority.
//
// Nothing can be written to the replicated state then. So the node becomes an island: it scrapes all targets, evaluates all rules
// and notifies Alertmanagers by itself, as one server of a pair that has lost the other. What it collects goes to a store of its
// own, and its answers join that with the replicated state. Several islands do the same work: each can be the last one.
//
// When there is a leader again, the islands end, and the history of the cluster has a hole. The leader has each island fill it, one
// after the other, with what nobody else had (heal.go). While the majority worked on without this node there is no hole, and the store
// is dropped. The replicated state tells holes from that: see record.go.
package island

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/util/liblog"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/ruler"
)

// MinAfter is the least that Options.After may be, but for 0.
const MinAfter = 5 * time.Second

const (
	lookEvery = 250 * time.Millisecond
	saveEvery = time.Second
	// restartPatience is how long an island that was restarted looks for a majority before it goes on.
	restartPatience = 3 * time.Second
	// openAgain is the pause after a store that could not be opened: that may take long, and the disk may be full.
	openAgain = 10 * time.Second
)

// Options configure an Island. All fields must be given.
type Options struct {
	Dir        string        // data directory of the node
	After      time.Duration // how long a node goes without a majority before it is an island; 0: for ever
	Cluster    *cluster.Node
	FSM        *fsm.FSM
	Imports    *imports.Importer
	Appendable *appender.Appendable
	Changed    func(notice string) // is told what Notice says, whenever that changes
	// StartTimestamps keeps those of samples, see fsm.Options.
	StartTimestamps bool
	Logger          *slog.Logger
	Registerer      prometheus.Registerer
}

// Island is what a node does while it reaches no majority, and afterwards. Goroutine-safe.
type Island struct {
	opts    Options
	logger  *slog.Logger
	filled  prometheus.Counter
	errors  prometheus.Counter
	limit   liblog.Limiter
	running sync.WaitGroup
	life    context.Context // ends with Stop
	stop    context.CancelFunc
	duties  []func(context.Context) // run while it is one; constant after Start

	active atomic.Pointer[life] // nil: there is a majority, or the time is not up

	settled   atomic.Uint64         // newest term in which nothing was left to do after an outage
	recording sync.Mutex            // held while the record is changed
	filling   sync.Mutex            // held while the store fills a hole; before mu
	mu        sync.Mutex            // held while active or store change
	store     atomic.Pointer[store] // nil: none
	refused   time.Time             // when the store could not be opened; protected by mu
}

// life is the time of being an island.
type life struct {
	*store
	since   time.Time // of the last contact
	cancel  context.CancelFunc
	running sync.WaitGroup // duties
}

// New makes one that does nothing before Start.
func New(o Options) *Island {
	metrics := promauto.With(o.Registerer)
	i := &Island{
		opts: o, logger: o.Logger,
		filled: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_island_filled_samples_total", Help: "Samples of this node that have filled holes in the history of the cluster.",
		}),
		errors: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_island_failures_total", Help: "Failed attempts to begin as an island, to keep its state, or to fill holes afterwards.",
		}),
	}
	metrics.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_island", Help: "1 while this node reaches no majority and scrapes, evaluates and notifies by itself.",
	}, func() float64 {
		if i.active.Load() != nil {
			return 1
		}
		return 0
	})
	i.life, i.stop = context.WithCancel(context.Background())
	o.Cluster.HandlePeers(peerPath, i)
	o.Cluster.Tell(attribute, i.tell)
	return i
}

func (i *Island) dir() string { return filepath.Join(i.opts.Dir, "island") }

// Start begins to watch for the loss of the majority.
func (i *Island) Start() {
	i.opts.Cluster.WhileLeading(i.lead)
	i.running.Go(i.watch)
}

// Stop ends it. What it has collected stays on the disk for the next start.
func (i *Island) Stop() error {
	i.stop()
	i.running.Wait()
	i.filling.Lock()
	defer i.filling.Unlock()
	if s := i.store.Swap(nil); s != nil {
		return s.close()
	}
	return nil
}

func (i *Island) watch() {
	defer i.end()
	contact := time.Now()
	_, err := os.Stat(i.dir())
	left := err == nil // by an island that has ended without a majority
	if left && i.opts.After > restartPatience {
		contact = contact.Add(restartPatience - i.opts.After)
	}
	look, save := time.Tick(lookEvery), time.Tick(saveEvery)
	for {
		select {
		case <-i.life.Done():
			return
		case <-save:
			if left {
				i.mu.Lock()
				left = i.open() != nil
				i.mu.Unlock()
			}
			i.save()
		case <-look:
			if c := i.opts.Cluster.Contact(); c.After(contact) {
				contact = c
			}
			alone := i.opts.After > 0 && time.Since(contact) >= i.opts.After && i.member()
			switch was := i.active.Load() != nil; {
			case alone && !was:
				i.begin(contact)
			case !alone && was:
				i.end()
			}
		}
	}
}

// member tells whether this node belongs to a cluster that could go on without it.
func (i *Island) member() bool {
	err := i.opts.Cluster.Ready()
	return len(i.opts.Cluster.Voters()) > 0 && !errors.Is(err, cluster.ErrStopped) && !errors.Is(err, cluster.ErrFSMFailed)
}

// open opens the store, or makes one. i.mu is held.
func (i *Island) open() error {
	if i.store.Load() != nil {
		return nil
	}
	if time.Since(i.refused) < openAgain {
		return errNotYet
	}
	s, err := openStore(i.dir(), i.opts.StartTimestamps, i.logger)
	if err != nil {
		i.refused = time.Now()
		i.errors.Inc()
		i.logger.Error("Cannot open the store for the time without a majority, trying again", "dir", i.dir(), "err", err)
		return err
	}
	i.store.Store(s)
	return nil
}

func (i *Island) begin(since time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.open() != nil {
		return
	}
	if err := i.opts.Cluster.ReplayKnown(i.life); err != nil {
		i.errors.Inc()
		i.logger.Error("Some of what this node knew before its restart is missing until there is a majority", "err", err)
	}
	l := &life{store: i.store.Load(), since: since}
	r, err := i.record()
	if err != nil {
		i.logger.Error("The record of outages is unreadable", "err", err)
	}
	if !r.behind(l.newest()) {
		l.forget()
	}
	ctx, cancel := context.WithCancel(context.WithValue(ruler.Alone(i.life), storeKey{}, l.store))
	l.cancel = cancel
	i.active.Store(l)
	for _, duty := range i.duties {
		l.running.Go(func() { duty(ctx) })
	}
	i.logger.Warn("No majority: this node is an island, and goes on scraping, alerting and answering by itself", "since", since.UTC())
	i.opts.Changed(l.notice())
}

// end returns when the rules have ended. Nobody closes the store before.
func (i *Island) end() {
	i.mu.Lock()
	defer i.mu.Unlock()
	l := i.active.Swap(nil)
	if l == nil {
		return
	}
	l.cancel()
	l.running.Wait()
	i.logger.Info("In contact with a majority again: this node is no island any more", "since", l.since.UTC())
	i.opts.Changed("")
}

// save keeps what the rules know.
func (i *Island) save() {
	s := i.store.Load()
	if s == nil {
		return
	}
	if err := s.save(); err != nil {
		i.errors.Inc()
		if i.limit.Allow("save") {
			i.logger.Warn("The state of the rules is not kept, trying again", "err", err)
		}
	}
}

// Notice tells people that this node is an island, since when, and what to do; "" while it is none.
func (i *Island) Notice() string {
	if l := i.active.Load(); l != nil {
		return l.notice()
	}
	return ""
}

func (l *life) notice() string {
	return fmt.Sprintf("This node has reached no majority since %s. It scrapes and alerts by itself, and takes no writes of clients. "+
		"Start the other nodes again; if their data is lost, see deucalion recover.", l.since.UTC().Format(time.RFC3339))
}
