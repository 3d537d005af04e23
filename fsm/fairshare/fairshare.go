// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package fairshare decides which new series are still admitted once the series limit is reached.
//
// The limit is shared among jobs, which callers identify by a hash. For series without a job label,
// each metric name counts as a job. All sizes are fractions of the limit, so a usage of 1 means
// that it is reached.
//
// Above the limit lies a reserve, whose unused part is the headroom. The cost of a job is its part
// of the newest series: those in the reserve, and those in an equally large range below the limit.
// A job may grow while its cost is less than the headroom. The job that drove the cluster to the
// limit is thus stopped at the limit, however small it is, while a large job that has not grown
// keeps working. No job can take more than half of the headroom, so some is always left. Network
// switches share their buffers this way (Choudhury and Hahne, "Dynamic Queue Length Thresholds for
// Shared-Memory Packet Switches", 1998).
//
// Several teams can share a job, so its cost is also kept by target and by workload. If a few of
// these have made the job exceed its share, the others may still take half of the headroom.
//
// The costs follow from the series table alone, so all nodes agree on them, even after a restart.
//
// In numbers, other jobs may exceed the limit by 12.5%, rule results and ALERTS by 18.75%, and up
// and scrape_* by 25%. The other targets of a job that has grown may exceed it by about 4%. If the
// growth is spread over many workloads, the whole job is rejected. source.go lists the labels that
// identify a target or a workload.
package fairshare

import (
	"hash/maphash"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

const (
	// Reserve is the capacity above the limit for ordinary series.
	Reserve = 1.0 / 8
	// AccountingThreshold is the usage above which series have a cost.
	AccountingThreshold = 1 - Reserve

	// small is the most that one member adds to the spread of a group. A high spread therefore means
	// that many members are growing, rather than one of them a lot.
	small = Reserve / 8
	// crowded is the spread at which the members of a group are confined to the lower half of the
	// reserve. Many jobs that each take a little could otherwise fill all of it.
	crowded = Reserve / 2
	// reportMetrics is the number of series that report on each target.
	reportMetrics = 5
)

// Class is the priority of a new series.
type Class int

// The classes. Each has a higher ceiling than the one before.
const (
	Ordinary   Class = iota
	RuleOutput       // Recorded series and ALERTS.
	Report           // up and the other series that report on a scrape.
)

// Ceiling returns the usage at which all series of the class are rejected.
func (c Class) Ceiling() float64 { return 1 + Reserve + float64(c)*Reserve/2 }

// Cause says why a series is rejected.
type Cause int

// The causes.
const (
	None             Cause = iota // The series is admitted.
	Exhausted                     // There is no headroom for any job.
	Metric                        // One metric of the job exceeds its share.
	Job                           // The job exceeds its share with many metrics.
	Rule                          // The rule that produces the series exceeds its share.
	MetricInManyJobs              // The metric is growing in many jobs.
	ManySmallJobs                 // Many small jobs are growing.
)

// pool is a group of jobs that are held responsible together.
type pool uint8

const (
	establishedJobs pool = iota // Never confined, because the reserve is meant for them.
	establishedMetrics
	newJobs
	newMetrics
	numPools
)

// Cost is the size of one series, and the accounts to which it is added.
type Cost struct {
	series        labels.Labels
	job           uint64
	metric        uint64
	target, group part
	pool          pool
	weight        float64
}

var seed = maphash.MakeSeed()

// NewCost returns the cost of a series. A job is established if it has had series since before
// those that have a cost.
func NewCost(ls labels.Labels, job uint64, established bool, weight float64) Cost {
	c := Cost{series: ls, job: job, metric: maphash.String(seed, MetricOf(ls)), weight: weight}
	c.target, c.group = partsOf(ls, job)
	switch labeled := ls.Has(model.JobLabel); {
	case labeled && established:
		c.pool = establishedJobs
	case labeled:
		c.pool = newJobs
	case established:
		c.pool = establishedMetrics
	default:
		c.pool = newMetrics
	}
	return c
}

// MetricOf returns the metric name of a series. For the series of an alert it returns the name of
// the alert, so that each alerting rule pays for itself.
func MetricOf(ls labels.Labels) string {
	name := ls.Get(model.MetricNameLabel)
	if strings.HasPrefix(name, "ALERTS") && ls.Has(model.AlertNameLabel) {
		return ls.Get(model.AlertNameLabel)
	}
	return name
}

// leaf identifies the series of one metric in one job.
func (c Cost) leaf() uint64 { return c.job + c.metric }

// account holds the costs of a job or a metric.
type account struct {
	total  float64
	spread float64 // The sum over its leaves, each capped at small.
}

// jobAccount adds the sums over the targets and the groups of a job, each capped at small.
type jobAccount struct {
	account
	targetSpread, groupSpread float64
}

// Ledger sums up costs. It has at most five accounts for each of them. Not safe for concurrent use.
type Ledger struct {
	leaves   map[uint64]float64
	parts    map[uint64]float64 // Targets and groups.
	jobs     map[uint64]jobAccount
	metrics  map[uint64]account
	pools    [numPools]float64 // The sum over the pool's jobs, each capped at small.
	suspects []suspect
}

// NewLedger returns a ledger without costs.
func NewLedger() *Ledger {
	return &Ledger{
		leaves: map[uint64]float64{}, parts: map[uint64]float64{},
		jobs: map[uint64]jobAccount{}, metrics: map[uint64]account{},
	}
}

// Add adds a cost.
func (l *Ledger) Add(c Cost) { l.add(c, c.weight) }

// Remove undoes Add.
func (l *Ledger) Remove(c Cost) { l.add(c, -c.weight) }

func (l *Ledger) add(c Cost, weight float64) {
	capped := func(before float64) float64 { return min(before+weight, small) - min(before, small) }
	leaf, job, metric := l.leaves[c.leaf()], l.jobs[c.job], l.metrics[c.metric]
	target, group := l.parts[c.target.key], l.parts[c.group.key]
	l.pools[c.pool] += capped(job.total)
	l.track(c, part{c.job, WholeJob}, job.total, weight)
	l.track(c, c.target, target, weight)
	l.track(c, c.group, group, weight)
	// Empty accounts are deleted, because batches that are never committed could add any number.
	empty := func(before float64) bool { return before+weight < c.weight/2 }
	put(l.leaves, c.leaf(), leaf+weight, empty(leaf))
	put(l.parts, c.target.key, target+weight, empty(target))
	put(l.parts, c.group.key, group+weight, empty(group))
	put(l.jobs, c.job, jobAccount{
		account:      account{job.total + weight, job.spread + capped(leaf)},
		targetSpread: job.targetSpread + capped(target), groupSpread: job.groupSpread + capped(group),
	}, empty(job.total))
	put(l.metrics, c.metric, account{metric.total + weight, metric.spread + capped(leaf)}, empty(metric.total))
}

func put[K comparable, V any](m map[K]V, key K, value V, empty bool) {
	if empty {
		delete(m, key)
	} else {
		m[key] = value
	}
}

// MemoryBytes returns the heap memory of the ledger.
func (l *Ledger) MemoryBytes() int64 {
	return int64(28*(len(l.leaves)+len(l.parts)) + 64*len(l.jobs) + 40*len(l.metrics))
}

// Exceeds reports whether the job of a series has used up its share of the given headroom, and the
// series is not just a victim of that.
func (l *Ledger) Exceeds(c Cost, headroom float64) bool {
	total := l.jobs[c.job].total
	return total > 0 && total >= headroom && !l.Blame(c, Job).Victim
}

// Check decides on a new series that exceeds the limit. headroom is what is left below the ceiling
// of its class.
func (l *Ledger) Check(c Cost, class Class, headroom float64) Cause {
	if headroom -= c.weight; headroom < 0 {
		return Exhausted
	}
	leaf, job, metric := l.leaves[c.leaf()], l.jobs[c.job], l.metrics[c.metric]
	switch {
	case class == Report && reportMetrics*leaf > headroom:
		return Job
	case class == RuleOutput && metric.total > headroom:
		return Rule
	case class != Ordinary:
		return None
	case l.spares(c, headroom):
	case job.spread > headroom:
		return Job
	case leaf+c.weight > headroom, job.total > headroom && leaf >= small:
		return Metric
	}
	// The series is within its share, but its job may be one of very many.
	crowdedMetric, crowdedPool := metric.spread >= crowded, c.pool != establishedJobs && l.pools[c.pool] >= crowded
	aboveHalf := job.spread > headroom-Reserve/2
	switch {
	case crowdedMetric && (crowdedPool || aboveHalf):
		return MetricInManyJobs
	case crowdedPool && aboveHalf:
		return ManySmallJobs
	}
	return None
}
