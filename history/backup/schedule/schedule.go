// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package schedule records the last verified backup of a cluster, and lets one of the
// timers on its machines take a backup per interval.
//
// The interval is a flag of each node, so that the cluster expects backups even if no attempt ever
// reaches it. Everything else is in the replicated store.
package schedule

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

const (
	// RenewTurnEvery is how often a running backup must call Begin again to keep its turn.
	RenewTurnEvery = time.Minute
	// turnTTL is how long the turn of a killed backup keeps the other machines waiting.
	turnTTL = 5 * RenewTurnEvery
	// timeout limits each call. It is longer than a leader election.
	timeout = 20 * time.Second
	// maxBackoff limits the random pause of two callers that have asked at the same time.
	maxBackoff = 500 * time.Millisecond
)

// ErrNoSchedule is returned by Begin on a node without an interval.
var ErrNoSchedule = errors.New("this node has no backup schedule; restart all nodes with --backup.interval, or remove the job that passes --if-due")

// Cluster is the part of *replication.Path that a Schedule uses. The methods are documented
// there.
type Cluster interface {
	kv.Writer
	ReadIndex(ctx context.Context) (uint64, error)
}

// State is the part of *fsm.FSM that a Schedule uses. The methods are documented there.
type State interface {
	kv.Reader
	kv.Watcher
	Wait(ctx context.Context, index uint64) error
}

// Options has the dependencies of a Schedule.
type Options struct {
	NodeID string
	// Interval is the time between scheduled backups, or 0 if there are none.
	Interval time.Duration
	// SelfContained is the value of Turn.SelfContained.
	SelfContained *bool

	Cluster    Cluster
	State      State
	Now        func() time.Time
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Schedule is one node's access to the backup schedule. Safe for concurrent use.
type Schedule struct{ opts Options }

// record describes a verified backup.
type record struct {
	Name string `json:"name"`
	// Start is when the backup began, in Unix milliseconds. It may lack all later samples.
	Start int64 `json:"start"`
	// PruningFailed is Result.PruningFailed.
	PruningFailed bool `json:"pruning_failed,omitempty"`
}

var (
	lastBackup    = kv.BindJSON[record](kv.LastBackup)
	lastScheduled = kv.BindJSON[record](kv.LastScheduledBackup)
)

// Turn is the answer to Begin.
type Turn struct {
	Granted bool `json:"granted"`
	// Reason says why the turn was not granted.
	Reason string `json:"reason,omitempty"`
	// Previous is the name of the last scheduled backup, if there is one.
	Previous string `json:"previous,omitempty"`
	// SelfContained says whether to copy long-term storage. If it is nil, the destination decides.
	SelfContained *bool `json:"self_contained,omitempty"`
}

// New returns a Schedule, and registers its metrics.
func New(o Options) *Schedule {
	s := &Schedule{o}
	s.registerMetrics()
	return s
}

// Begin grants or renews the turn of the run with the given ID, if a backup is due and no other run
// has the turn.
//
// The store has no conditional writes. Each caller therefore writes its turn before it reads those of
// the others, so that of two concurrent callers, at least one sees the other and withdraws.
func (s *Schedule) Begin(ctx context.Context, id string) (Turn, error) {
	if s.opts.Interval == 0 {
		return Turn{}, ErrNoSchedule
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		turn, err := s.decide(ctx, id)
		if err != nil || !turn.Granted {
			return turn, err
		}
		if err := s.claim(ctx, id); err != nil {
			return Turn{}, err
		}
		turn, err = s.decide(ctx, id)
		if err != nil || turn.Granted {
			return turn, err
		}
		if err := s.End(ctx, Result{Turn: id}); err != nil {
			return Turn{}, err
		}
		select {
		case <-ctx.Done():
			return Turn{}, ctx.Err()
		case <-time.After(rand.N(maxBackoff)):
		}
	}
}

// decide returns the answer for the run id that follows from the cluster's current state.
func (s *Schedule) decide(ctx context.Context, id string) (Turn, error) {
	if err := s.catchUp(ctx); err != nil {
		return Turn{}, err
	}
	// Read the turns first, because the end of a run removes its turn and records its backup at once.
	turns := kv.BackupTurns.List(s.opts.State)
	last, _, _ := lastScheduled.Get(s.opts.State) // The next backup replaces an unreadable record.
	now := s.opts.Now()
	// Fixed periods keep the delay of a timer from adding up from one backup to the next.
	period := now.Truncate(s.opts.Interval)
	lastPeriod := time.UnixMilli(last.Start).Truncate(s.opts.Interval)
	if lastPeriod.Equal(period) {
		next := period.Add(s.opts.Interval).UTC().Format(time.RFC3339)
		return Turn{Reason: fmt.Sprintf("backup %s covers this interval, and the next is due at %s", last.Name, next)}, nil
	}
	for _, t := range turns {
		if t.ID != id && isLive(t.Value, now) {
			return Turn{Reason: "another scheduled backup is running"}, nil
		}
	}
	return Turn{Granted: true, Previous: last.Name, SelfContained: s.opts.SelfContained}, nil
}

// isLive reports whether a turn was renewed recently. A time in the future comes from a wrong clock.
func isLive(renewed int64, now time.Time) bool {
	return now.Sub(time.UnixMilli(renewed)).Abs() < turnTTL
}

// claim writes the turn of the run id, and removes the expired turns.
func (s *Schedule) claim(ctx context.Context, id string) error {
	var changes kv.Changes
	now := s.opts.Now()
	for _, t := range kv.BackupTurns.List(s.opts.State) {
		if t.ID != id && !isLive(t.Value, now) {
			kv.BackupTurns.Delete(&changes, t.ID)
		}
	}
	kv.BackupTurns.Set(&changes, id, now.UnixMilli())
	return s.opts.Cluster.Put(ctx, kv.Unfenced, changes)
}

// Result is the outcome of a run.
type Result struct {
	// Turn is the ID that the run passed to Begin. It is empty if the run was not scheduled.
	Turn string
	// Name is the name of the verified backup. It is empty if the run has failed.
	Name string
	// Duration is how long ago the run began. Unlike a time, it does not depend on the caller's clock.
	Duration time.Duration
	// PruningFailed reports that the run could not remove all old backups and their blocks.
	PruningFailed bool
}

// End records a verified backup, and releases the turn of a scheduled run. Only a scheduled backup
// covers its interval, because any other may have gone to somebody's laptop.
func (s *Schedule) End(ctx context.Context, r Result) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	now := s.opts.Now()
	made := record{Name: r.Name, Start: now.Add(-r.Duration).UnixMilli(), PruningFailed: r.PruningFailed}
	last, _, _ := lastBackup.Get(s.opts.State)
	wasOvertaken := made.Start < last.Start && last.Start <= now.UnixMilli()

	var changes kv.Changes
	if r.Name != "" && !wasOvertaken {
		lastBackup.Set(&changes, made)
	}
	if r.Name != "" && r.Turn != "" {
		lastScheduled.Set(&changes, made)
	}
	if r.Turn != "" {
		kv.BackupTurns.Delete(&changes, r.Turn)
	}
	return s.opts.Cluster.Put(ctx, kv.Unfenced, changes)
}

// catchUp waits until this node has applied all committed changes.
func (s *Schedule) catchUp(ctx context.Context) error {
	index, err := s.opts.Cluster.ReadIndex(ctx)
	if err != nil {
		return err
	}
	return s.opts.State.Wait(ctx, index)
}
