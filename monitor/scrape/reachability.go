// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/quarantine"
)

// A node declines a target after a failed scrape, so the next node in the ranking makes the next one,
// and keeps the target if it succeeds. Once all nodes have declined it, they take turns (shard.go).
//
// A node that may be the cause, as with a stale token, has to learn whether it still is. It takes one
// target of the job back on trial. If that scheduled scrape fails too, the failure is not stored, and
// the other node runs a late scrape. If it succeeds, the job's other targets return on trial.

const (
	// trialBackoff is the time between the failed trials of a job, in addition to its interval.
	trialBackoff = 2 * time.Minute
	// faultMemory is how long a failed trial counts, in addition to three intervals.
	faultMemory = 10 * time.Minute
	// flakyIntervals is for how many intervals a job counts as unreliable after a sporadic failure.
	flakyIntervals = 100
	// massFailure is the number of consecutive failures that is suspicious even in such a job.
	massFailure = 10
)

// mayDependOnNode reports whether another node might not get the same scrape error. That is true of
// DNS, network, TLS, proxy and authentication errors, but not of parse errors and limits. Errors
// that protect this node do not count, because a move would only expose the next node.
func mayDependOnNode(err error) bool {
	if err == nil || errors.Is(err, errTargetLimit) || errors.Is(err, errLowMemory) ||
		errors.Is(err, quarantine.ErrQuarantined) || errors.Is(err, context.Canceled) {
		return false
	}
	var network net.Error // Includes every error of http.Client.Do, and timeouts.
	if errors.As(err, &network) || errors.Is(err, io.ErrUnexpectedEOF) {
		return true
	}
	// Prometheus's parser and net/http have no exported types for these errors.
	text := err.Error()
	return strings.HasPrefix(text, "server returned HTTP status") || strings.Contains(text, "Content-Type") ||
		strings.HasPrefix(text, "stream error") || strings.HasPrefix(text, "http2:")
}

var accessDenied = regexp.MustCompile(`^server returned HTTP status 40[137]`)

// wasTurnedAway reports whether a request failed before it could cost the target any work, as it does
// with wrong credentials, certificates or DNS.
func wasTurnedAway(err error) bool {
	var request *url.Error
	if errors.As(err, &request) {
		return !request.Timeout() && !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET)
	}
	return accessDenied.MatchString(err.Error())
}

// trialTimeout returns a timeout that leaves another node the time for a late scrape. usual is
// the duration of that node's scrapes.
func trialTimeout(l *loop, usual time.Duration) time.Duration {
	return min(l.Timeout, max(time.Second, l.Interval/5, min(2*usual, l.Interval*3/4)))
}

// failure describes a target whose last scrape by this node has failed.
type failure struct {
	id       targetID
	up       labels.Labels
	interval time.Duration
	err      error
	at       time.Time // The timestamp of the scrape.
	epoch    uint64
	wasTrial bool // Whether it was a trial, and the late scrape has no result yet.

	nextCheck time.Time // When to look for the results of other nodes.
	served    bool      // Whether another node has succeeded since.
	wasDown   bool      // Whether all nodes have failed since.
	suspect   bool      // Whether this node may be the cause.
	sporadic  bool      // Whether it looks like a fault of this target alone.
	onTrial   bool
}

// failingJob describes a job that has a failure.
type failingJob struct {
	lastReached time.Time // The start of the last scrape that reached one of its targets.
	nextTrial   time.Time
	flakyUntil  time.Time
	repaired    bool      // Whether a trial has just succeeded.
	faultyUntil time.Time // Set if a trial has failed in an interval in which another node succeeded.
}

func (j *failingJob) isFaulty() bool { return time.Now().Before(j.faultyUntil) }

// reachability holds the failed scrapes of this node. Safe for concurrent use.
type reachability struct {
	mu       sync.Mutex
	failures map[uint64]*failure // By target.key.
	jobs     map[string]*failingJob
}

func (r *reachability) isOnTrial(key uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.failures[key]
	// At a short interval, this node scrapes again before the target has moved.
	return f != nil && (f.onTrial || f.wasTrial && time.Since(f.at) < minMoveInterval/2)
}

func (r *reachability) recordReached(t *target, start time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	job, f := r.jobs[t.job.JobName], r.failures[t.key]
	if job == nil {
		return
	}
	job.lastReached = start
	if f != nil && f.onTrial {
		job.repaired, job.faultyUntil, job.nextTrial = true, time.Time{}, time.Time{}
	}
	delete(r.failures, t.key)
}

// recordFailure reports whether this node has not declined the target before.
func (r *reachability) recordFailure(a *attempt) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	l, before := a.loop, r.failures[a.assigned.key]
	if before != nil && !before.onTrial {
		before.err, before.served = a.err, false
		return false
	}
	r.failures[a.assigned.key] = &failure{
		id: l.id, up: reportLabels(l.Target, "up"), interval: l.Interval,
		err: a.err, at: a.at, epoch: a.epoch, wasTrial: a.isTrial, suspect: a.isTrial,
	}
	job := cmp.Or(r.jobs[l.id.job], &failingJob{})
	r.jobs[l.id.job] = job
	if a.isTrial {
		job.repaired, job.nextTrial = false, time.Now().Add(trialBackoff)
	}
	return true
}

// countUpWriters returns how many targets write each series up, by target.series.
func (inv *inventory) countUpWriters() map[uint64]int {
	counts := map[uint64]int{}
	for _, t := range inv.targets {
		counts[t.series]++
	}
	return counts
}

// evidence is what the other nodes contribute to the review of the failures.
type evidence struct {
	*inventory
	standing
	lastValue func(series labels.Labels, after time.Time) (float64, bool)
	upWriters func() map[uint64]int // Caches countUpWriters.
	// allowTrials is false if no peer would run a late scrape after a failed trial.
	allowTrials bool
}

// review drops the failures that no longer matter, and starts trials. r.mu must be held.
func (r *reachability) review(e evidence) {
	byJob := map[string][]*failure{}
	for key, f := range r.failures {
		if f.review(key, r.jobs[f.id.job], e) {
			byJob[f.id.job] = append(byJob[f.id.job], f)
		} else {
			delete(r.failures, key)
		}
	}
	maps.DeleteFunc(r.jobs, func(name string, j *failingJob) bool { return byJob[name] == nil && time.Now().After(j.flakyUntil) })
	for name, job := range r.jobs {
		job.findSuspects(byJob[name])
		if e.allowTrials {
			job.startTrials(byJob[name])
		}
	}
}

// review updates f, and reports whether to keep it.
func (f *failure) review(key uint64, job *failingJob, e evidence) bool {
	switch {
	case e.movable[key] == nil || e.targets[f.id].target == nil:
		return false
	case f.epoch != e.epoch && !f.suspect: // The node may have been cut off.
		return false
	case e.Independent:
		f.onTrial = false
		return true
	case f.onTrial:
		return e.targets[f.id].owned // Otherwise a node that ranks higher has recovered.
	case !e.HasAbleMember(key):
		outdated := f.served && !job.isFaulty()
		f.served, f.wasTrial, f.wasDown, f.at = false, false, true, time.Now().Add(-f.interval)
		return !outdated
	case f.served || time.Now().Before(f.nextCheck):
		return true
	}
	if !f.wasTrial {
		f.nextCheck = time.Now().Add(f.interval / 4)
	}
	up, found := e.lastValue(f.up, f.at)
	if !found {
		return true
	}
	f.served = up == 1
	// The success may be that of another job with the same labels, which proves no fault of this node.
	if f.served && f.wasTrial && e.upWriters()[e.targets[f.id].series] == 1 {
		job.faultyUntil = time.Now().Add(faultMemory + 3*f.interval)
	}
	f.wasTrial = false
	recovered := f.served && f.wasDown && !job.isFaulty()
	return !recovered
}

// findSuspects marks the failures that are worth a trial. A timeout or a server error is usually the
// target's own, and a failed trial would then cost a struggling exporter a second request. Those count
// only if they have hit more targets than chance would, and this node has reached none since.
// That takes two targets, or massFailure in a job with sporadic failures.
func (j *failingJob) findSuspects(failures []*failure) {
	flaky, recent := time.Now().Before(j.flakyUntil), 0
	for _, f := range failures {
		unexplained := !f.suspect && !f.wasDown && !wasTurnedAway(f.err)
		ownError := strings.HasPrefix(f.err.Error(), "server returned HTTP status 500")
		if unexplained && !f.sporadic && (flaky || ownError || j.lastReached.After(f.at)) {
			f.sporadic, j.flakyUntil = true, time.Now().Add(flakyIntervals*f.interval)
		}
		if f.served && f.at.After(j.lastReached) {
			recent++
		}
	}
	for _, f := range failures {
		beyondChance := recent >= massFailure || recent > 1 && !f.sporadic
		lostJob := beyondChance && f.at.After(j.lastReached)
		f.suspect = f.suspect || f.served && (lostJob || wasTurnedAway(f.err))
	}
}

func (j *failingJob) startTrials(failures []*failure) {
	var oldest *failure
	var running bool
	for _, f := range failures {
		if f.suspect && f.served && j.repaired {
			f.onTrial = true
		} else if f.suspect && f.served && (oldest == nil || f.at.Before(oldest.at)) {
			oldest = f
		}
		running = running || f.onTrial
	}
	j.repaired = false
	if oldest != nil && !running && time.Now().After(j.nextTrial) {
		oldest.onTrial = true
	}
}
