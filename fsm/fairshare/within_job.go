// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fairshare

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"
)

// spares reports whether a series is admitted although its job exceeds its share, because other
// parts of the job have caused that.
//
// A part is only clearly innocent if the job's growth lies in a few other parts, which a low spread
// shows. So a label that makes each series a new target or group gains nothing.
func (l *Ledger) spares(c Cost, headroom float64) bool {
	job := l.jobs[c.job]
	target, group := l.parts[c.target.key]+c.weight, l.parts[c.group.key]+c.weight
	// The offender has a cost of up to Reserve from below the limit. Beyond that, the job takes at
	// most half of the headroom, like any other.
	unused := headroom - (job.total - Reserve)
	if max(target, group) <= headroom/2 && job.groupSpread <= headroom {
		return unused > 0
	}
	// A new target of a growing group may be the next offender. It gets little, and all such targets
	// together leave half of what the job may take to the other groups.
	return target <= small && job.targetSpread <= headroom && unused > Reserve/2
}

// maxSample bounds the sample of a suspect.
const maxSample = 32

// suspect is a job or a part of one whose cost is at least small, so there are only a few dozen.
type suspect struct {
	part
	job, metric uint64
	// sample has the series with which the cost became that high, and the next ones of its metric.
	sample []labels.Labels
}

// track keeps the suspects up to date while weight is added to an account of c.
func (l *Ledger) track(c Cost, p part, before, weight float64) {
	if max(before, before+weight) < small {
		return
	}
	i := slices.IndexFunc(l.suspects, func(s suspect) bool { return s.part == p })
	switch {
	case i < 0:
		l.suspects = append(l.suspects, suspect{p, c.job, c.metric, []labels.Labels{c.series.Copy()}})
	case before+weight < small:
		l.suspects = slices.Delete(l.suspects, i, i+1)
	case weight > 0 && l.suspects[i].metric == c.metric && len(l.suspects[i].sample) < maxSample:
		l.suspects[i].sample = append(l.suspects[i].sample, c.series.Copy())
	}
}

// Blame says who is responsible for a rejection.
type Blame struct {
	// Series is a series of the offender, and Scope says which of its labels identify the offender.
	Series labels.Labels
	Scope  Scope
	// Sample has series of one metric of the offender. It may be empty.
	Sample []labels.Labels
	// Victim reports whether the rejected series is not the offender's.
	Victim bool
}

// Blame returns the offender behind a series that Check has rejected for the given cause.
func (l *Ledger) Blame(c Cost, cause Cause) Blame {
	if cause != Job && cause != Metric {
		return Blame{Series: c.series}
	}
	job := c.job
	if l.jobs[job].total < small { // The job can only exceed a share that others have made tiny.
		job = l.largestJob(job)
	}
	offender, found := l.offenderIn(job)
	if !found {
		return Blame{Series: c.series}
	}
	own := c.group
	if offender.scope == Target {
		own = c.target
	}
	isMuchSmaller := offender.scope != WholeJob && l.parts[own.key] < l.parts[offender.key]/2
	switch {
	case job != c.job, isMuchSmaller:
		return Blame{Series: offender.sample[0], Scope: offender.scope, Sample: offender.sample, Victim: true}
	case cause == Job && offender.scope <= Shape: // The rejected series may be anybody's.
		return Blame{Series: offender.sample[0], Sample: offender.sample}
	case offender.scope == WholeJob:
		return Blame{Series: c.series}
	case own == offender.part && (cause == Job || c.metric == offender.metric):
		return Blame{Series: c.series, Scope: own.scope, Sample: offender.sample}
	}
	return Blame{Series: c.series, Scope: own.scope}
}

// largestJob returns the suspect job with the highest cost, or job if there is none.
func (l *Ledger) largestJob(job uint64) uint64 {
	for _, s := range l.suspects {
		if l.jobs[s.job].total > l.jobs[job].total {
			job = s.job
		}
	}
	return job
}

// offenderIn returns the part that best explains the cost of a job: its largest group, unless
// a target has over half as much, or the whole job has over four times as much.
func (l *Ledger) offenderIn(job uint64) (offender suspect, found bool) {
	highest := 0.0
	for _, s := range l.suspects {
		score := l.parts[s.key]
		switch s.scope {
		case WholeJob:
			score = l.jobs[job].total / 4
		case Target:
			score *= 2
		}
		if s.job == job && score > highest {
			offender, highest = s, score
		}
	}
	return offender, highest > 0
}
