// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/identity"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// transferStuck is how long Raft may answer "leadership transfer in progress" before the process must be restarted.
const transferStuck = 10 * time.Second

// leadership is what this node does while it leads, and how it gets rid of that.
type leadership struct {
	*core
	proposer *proposer
	duties   []*duty
	before   []func() // see BeforeTerm

	termMu    sync.Mutex      // protects the following
	now       context.Context // of the newest term that this node leads or led, or nil
	termMoved chan struct{}   // closed and replaced when now changes
}

// Duty is something that exactly one node does now and then: the leader.
type Duty struct {
	Name  string // for the log and the metric of failures
	Every time.Duration
	// Do ends soon when ctx does: then the leadership is lost. An error is logged and counted, and the next time is another attempt.
	Do func(ctx context.Context) error
	// OnReload: done also at once when a configuration file has changed, see ApplySettings.
	OnReload bool
}

type duty struct {
	Duty
	asked chan chan error // takes what gets the result
}

// AddDuty is called before Start.
func (l *leadership) AddDuty(d Duty) {
	l.duties = append(l.duties, &duty{d, make(chan chan error)})
	l.metrics.dutyFailures.WithLabelValues(d.Name) // an alert on a rate needs the zero before the first failure
}

// lead does the duties whenever this node leads.
func (l *leadership) lead(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case leads := <-l.raft.LeaderCh():
			for leads {
				leads = l.leadTerm(ctx)
			}
		}
	}
}

// leadTerm does them until the leadership is lost, and returns whether it has come back meanwhile.
func (l *leadership) leadTerm(ctx context.Context) bool {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		number, ok := l.markTerm(ctx)
		if !ok || !l.nameCluster(ctx) {
			return
		}
		for _, fn := range l.before {
			fn()
		}
		l.setTerm(WithTerm(ctx, number))
		for _, d := range l.duties {
			wg.Go(func() { l.do(ctx, d) })
		}
	})
	leads := false
	select {
	case <-ctx.Done():
	case leads = <-l.raft.LeaderCh():
	}
	cancel()
	wg.Wait()
	return leads
}

// do does d at once, every d.Every, and when it is asked for, until ctx ends.
func (l *leadership) do(ctx context.Context, d *duty) {
	for tick := time.Tick(d.Every); ; {
		err := d.Do(ctx)
		if err != nil && ctx.Err() == nil && !errors.Is(err, errNotLeader) {
			l.metrics.dutyFailures.WithLabelValues(d.Name).Inc()
			l.logger.Warn("Leader duty failed, trying again", "duty", d.Name, "err", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick:
		case done := <-d.asked:
			done <- d.Do(ctx)
		}
	}
}

// markTerm proposes an empty command: read indexes are valid once the FSM has seen an entry of this term, and FSMs see
// neither Raft's own no-op nor its barriers. It returns the term of that entry, or false if the leadership is gone.
func (l *leadership) markTerm(ctx context.Context) (uint64, bool) {
	var stuck time.Time
	for ctx.Err() == nil && l.IsLeader() {
		term := l.raft.CurrentTerm()
		err := l.await(ctx, l.raft.Apply(entry.EncodeTerm(rand.Uint64()), time.Second))
		if err == nil && l.raft.CurrentTerm() == term { // terms only rise, so the entry is of this one
			return term, true
		}
		l.checkStuck(&stuck, err)
		Sleep(ctx, retryMin)
	}
	return 0, false
}

// checkStuck is the watchdog of hashicorp/raft#696: after an interrupted leadership transfer a leader may refuse
// everything with "transfer in progress" for ever, while its heartbeats keep the others from electing another.
// Cost: an empty command after each election and each failed transfer. Test: TestTransferWatchdog. May go when the
// issue is closed.
func (l *leadership) checkStuck(since *time.Time, err error) {
	switch {
	case !errors.Is(err, raft.ErrLeadershipTransferInProgress):
		*since = time.Time{}
	case since.IsZero():
		*since = time.Now()
	case time.Since(*since) > transferStuck:
		l.fatal(fmt.Errorf("leadership transfer does not end (raft#696): %w", err))
	}
}

// nameCluster gives a new cluster its id, and its first settings.
func (l *leadership) nameCluster(ctx context.Context) bool {
	for ctx.Err() == nil {
		// The no-op has been applied, so what the log says of the id is known here.
		if l.clusterID() != "" {
			return true
		}
		s, err := l.wantedSettings(l.fsm.Settings(), l.table.Ask(ctx, l.otherVoters()...))
		if err != nil {
			Sleep(ctx, retryMin)
			continue
		}
		s.ClusterID = identity.Random(8)
		l.logger.Info("Naming the new cluster", "cluster_id", s.ClusterID)
		if _, err := l.proposer.ProposeHere(ctx, entry.EncodeSettings(s)); err != nil {
			Sleep(ctx, retryMax)
		}
	}
	return false
}

// BeforeTerm runs fn whenever this node begins to lead, before all that WhileLeading and AddDuty run. Called before Start.
func (l *leadership) BeforeTerm(fn func()) { l.before = append(l.before, fn) }

// WhileLeading runs fn whenever this node leads, until Shutdown: from the moment when its state has all that earlier leaders
// have acknowledged. The context ends when the leadership is lost, and fn must return then; it does not run twice at
// once on this node, and on two nodes only for as long as the old one needs to notice. When fn returns early, it is
// run again in the next term. TermOf(ctx) is the term.
func (l *leadership) WhileLeading(fn func(ctx context.Context)) {
	l.Go(func(ctx context.Context) {
		for {
			term := l.awaitTerm(ctx)
			if term == nil {
				return
			}
			fn(term)
			<-term.Done()
		}
	})
}

type termKey struct{}

// WithTerm returns a context of which TermOf says term: of a request that the leader of that term has sent.
func WithTerm(ctx context.Context, term uint64) context.Context {
	return context.WithValue(ctx, termKey{}, term)
}

// TermOf returns the Raft term that the context of WhileLeading belongs to, 0 for any other context. In an entry.Claim it keeps
// what the leader writes from taking effect under another one.
func TermOf(ctx context.Context) uint64 {
	term, _ := ctx.Value(termKey{}).(uint64)
	return term
}

// awaitTerm returns the context of a term that this node leads, nil when ctx ends.
func (l *leadership) awaitTerm(ctx context.Context) context.Context {
	for {
		l.termMu.Lock()
		term, changed := l.now, l.termMoved
		l.termMu.Unlock()
		if term != nil && term.Err() == nil {
			return term
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// setTerm tells of a term that this node leads.
func (l *leadership) setTerm(ctx context.Context) {
	l.termMu.Lock()
	defer l.termMu.Unlock()
	l.now = ctx
	close(l.termMoved)
	l.termMoved = make(chan struct{})
}
