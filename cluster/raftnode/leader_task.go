// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"errors"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// RunLeaderTask runs the named leader task ahead of its schedule and waits for it. ctx must be
// canceled when this node loses the leadership, as the context of WhileLeading is. An error is
// discarded, but a regular run follows immediately, and its error is logged and counted.
func (l *Leadership) RunLeaderTask(ctx context.Context, name string) {
	for _, task := range l.tasks {
		if task.spec.Name != name {
			continue
		}
		done := make(chan error, 1)
		select {
		case task.trigger <- done:
			<-done
		case <-ctx.Done():
		}
	}
}

// LeaderTask is a periodic task that runs only on the leader.
type LeaderTask struct {
	// Name identifies the task in logs and in the failure metric.
	Name string
	// Every is the interval between runs. The first run starts at the beginning of the term.
	Every time.Duration
	// Do runs the task once. It must return promptly when ctx is canceled, which means that the
	// leadership was lost. An error is logged and counted, and the task runs again on schedule.
	// Unlike a function passed to WhileLeading, Do gets no fencing term.
	Do func(ctx context.Context) error
	// OnReload makes the task also run right after a configuration reload. See
	// settings.Manager.ApplySettings.
	OnReload bool
}

// leaderTask is a registered task.
type leaderTask struct {
	spec    LeaderTask
	trigger chan chan error // Requests an extra run. The result is sent to the inner channel.
	// members is set if the task follows from their settings, so that it can rest while they do.
	members *peers.Table
}

// AddTask registers a task. It must be called before Start.
func (l *Leadership) AddTask(spec LeaderTask) { l.addTask(spec, nil) }

// AddReviewTask is like AddTask for a task that runs on every reload, and when ReviewTimer is ready.
func (l *Leadership) AddReviewTask(name string, do func(context.Context) error) {
	l.addTask(LeaderTask{Name: name, Every: ReviewInterval, Do: do, OnReload: true}, l.peers)
}

func (l *Leadership) addTask(spec LeaderTask, members *peers.Table) {
	l.tasks = append(l.tasks, &leaderTask{spec: spec, trigger: make(chan chan error), members: members})
	// Create the series now, because an alert on its rate needs a zero before the first failure.
	l.taskFailures.WithLabelValues(spec.Name)
}

// runTask runs the task immediately, at every interval and when it is triggered, until ctx is done.
func (l *Leadership) runTask(ctx context.Context, task *leaderTask) {
	var ticks <-chan time.Time
	for {
		if task.spec.Every <= time.Second { // Frequent tasks share one wakeup.
			ticks = timeutil.Next(task.spec.Every)
		} else if ticks == nil {
			ticks = time.Tick(task.spec.Every)
		}
		err := task.spec.Do(ctx)
		l.ReportFailure(ctx, task.spec.Name, err)
		var changed <-chan struct{}
		if task.members != nil && err == nil {
			ticks, changed = ReviewTimer(task.members)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-ticks:
		case done := <-task.trigger:
			done <- task.spec.Do(ctx)
		}
	}
}

// ReportFailure logs and counts the error of a leader task, unless it is nil or the term has ended.
func (l *Leadership) ReportFailure(ctx context.Context, task string, err error) {
	if err != nil && ctx.Err() == nil && !errors.Is(err, ErrNotLeader) {
		l.taskFailures.WithLabelValues(task).Inc()
		l.logger.Warn("Leader task failed, will retry", "duty", task, "err", err)
	}
}

// RunReloadTasks triggers the tasks that have OnReload set, one at a time, and returns the first
// error. It returns ErrNotLeader if ctx is done first.
func (l *Leadership) RunReloadTasks(ctx context.Context) error {
	for _, task := range l.tasks {
		if !task.spec.OnReload {
			continue
		}
		done := make(chan error, 1)
		select {
		case task.trigger <- done:
		case <-ctx.Done():
			return ErrNotLeader
		}
		select {
		case err := <-done:
			if err != nil {
				return err
			}
		case <-ctx.Done():
			return ErrNotLeader
		}
	}
	return nil
}
