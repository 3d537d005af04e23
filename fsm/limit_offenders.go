// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/fairshare"
)

// Offender selects the series of a job, target or metric that exceeds its fair share of the series
// limit. An empty field matches any value.
type Offender struct {
	Job    string `json:"job,omitempty"`
	Metric string `json:"metric,omitempty"`
	// Target is the selector of the target or workload that has grown, if there is one.
	Target string `json:"target,omitempty"`
	// Label is set if no single job or metric is the cause. It is the label with too many new
	// values: job or __name__.
	Label string `json:"label,omitempty"`
}

// offenderOf returns the job, target or metric that has caused a rejection.
func offenderOf(blame fairshare.Blame, cause fairshare.Cause) Offender {
	ls := blame.Series
	o := Offender{Job: ls.Get(model.JobLabel), Metric: ls.Get(model.MetricNameLabel), Target: fairshare.Selector(ls, blame.Scope)}
	if len(o.Job)+len(o.Metric)+len(o.Target) > maxOffenderBytes {
		o.Target = ""
	}
	switch {
	case cause == fairshare.ManySmallJobs && o.Job != "":
		return Offender{Label: model.JobLabel}
	case cause == fairshare.ManySmallJobs:
		return Offender{Label: model.MetricNameLabel}
	case cause == fairshare.Rule, cause == fairshare.MetricInManyJobs:
		o.Job = ""
	case cause == fairshare.Job && o.Job != "":
		o.Metric = ""
	}
	return o
}

// Overlaps reports whether a series can have the job and metric of both offenders.
func (o Offender) Overlaps(x Offender) bool {
	compatible := func(a, b string) bool { return a == "" || b == "" || a == b }
	return compatible(o.Job, x.Job) && compatible(o.Metric, x.Metric)
}

const (
	// OffenderTTL is how long an offender is remembered after its last rejected series.
	OffenderTTL = 30 * time.Second
	// maxOffenders and maxOffenderBytes bound the list of offenders, which nodes send to each other.
	maxOffenders     = 16
	maxOffenderBytes = 512
)

// Offenders returns the offenders whose series this node has rejected within OffenderTTL, sorted.
func (f *FSM) Offenders() []Offender { return f.local.limiter.offenders.list() }

// offenderLog holds the time of each recent offender's last rejection. Safe for concurrent use.
type offenderLog struct {
	mu   sync.Mutex
	last map[Offender]time.Time
}

func (l *offenderLog) add(o Offender) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire()
	_, listed := l.last[o]
	listFull, tooLong := len(l.last) >= maxOffenders, len(o.Job)+len(o.Metric) > maxOffenderBytes
	if !listed && listFull || tooLong {
		return
	}
	if l.last == nil {
		l.last = map[Offender]time.Time{}
	}
	l.last[Offender{strings.Clone(o.Job), strings.Clone(o.Metric), o.Target, o.Label}] = time.Now()
}

func (l *offenderLog) expire() {
	maps.DeleteFunc(l.last, func(_ Offender, at time.Time) bool { return time.Since(at) >= OffenderTTL })
}

func (l *offenderLog) list() []Offender {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire()
	return slices.SortedFunc(maps.Keys(l.last), func(a, b Offender) int {
		return cmp.Or(cmp.Compare(a.Job, b.Job), cmp.Compare(a.Metric, b.Metric), cmp.Compare(a.Target, b.Target), cmp.Compare(a.Label, b.Label))
	})
}

// hasSourceOf reports whether an offender has the job of ls and, if it names one, its target.
func (l *offenderLog) hasSourceOf(ls labels.Labels) bool {
	job := ls.Get(model.JobLabel)
	targets := []string{"", fairshare.Selector(ls, fairshare.Target), fairshare.Selector(ls, fairshare.Workload)}
	return job != "" && slices.ContainsFunc(l.list(), func(o Offender) bool { return o.Job == job && slices.Contains(targets, o.Target) })
}
