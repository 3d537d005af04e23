// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package fairshare decides which new series are still admitted once the series limit is reached.
//
// A tenant is a job or, for series without one, a metric name. Callers identify it by a hash.
//
// Above the limit lies a reserve. Each tenant is charged for its part of the newest series: those
// in the reserve, and those in an equally large range below the limit. A tenant may
// grow while its charge is less than the room that is left. The tenant that drove the cluster to
// the limit is thus stopped at the limit, however small it is, while a large tenant that has not
// grown keeps working. No tenant can take more than half of the remaining room, so some is always
// left. Network switches share their buffers this way (Choudhury and Hahne, "Dynamic Queue Length
// Thresholds for Shared-Memory Packet Switches", 1998).
//
// The charges follow from the series table alone, so all nodes agree on them, even after a restart.
// All sizes are fractions of the limit.
package fairshare

import (
	"hash/maphash"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

const (
	// Reserve is the room above the limit for ordinary series.
	Reserve = 1.0 / 8
	// ChargedFrom is the level above which series are charged.
	ChargedFrom = 1 - Reserve

	// small is the most that one member adds to the spread of a group. A high spread therefore means
	// that many members are growing, rather than one of them a lot.
	small = Reserve / 8
	// crowded is the spread at which the members of a group are confined to the lower half of the
	// reserve. Many tenants that each take a little could otherwise fill all of it.
	crowded = Reserve / 2
	// reportMetrics is the number of series that report on each target.
	reportMetrics = 5
)

// Class is the priority of a new series.
type Class int

// The classes. Each has more room than the one before, which the lower classes cannot use up.
const (
	Ordinary   Class = iota
	RuleOutput       // Recorded series and ALERTS.
	Report           // up and the other series that report on a scrape.
)

// Ceiling returns the level at which all series of the class are rejected.
func (c Class) Ceiling() float64 { return 1 + Reserve + float64(c)*Reserve/2 }

// Cause says why a series is rejected.
type Cause int

// The causes.
const (
	None        Cause = iota // The series is admitted.
	Exhausted                // There is no room for anyone.
	Metric                   // One metric of the tenant exceeds its share.
	Tenant                   // The tenant exceeds its share with many metrics.
	Rule                     // The rule that produces the series exceeds its share.
	ManyJobs                 // The metric is growing in many jobs.
	ManyTenants              // Many small tenants are growing.
)

// pool is a group of tenants that are held responsible together.
type pool uint8

const (
	establishedJobs pool = iota // Never confined, because the reserve is meant for them.
	establishedMetrics
	newJobs
	newMetrics
	numPools
)

// Charge is the cost of one series, and the accounts that pay for it.
type Charge struct {
	tenant uint64
	metric uint64
	pool   pool
	weight float64
}

var seed = maphash.MakeSeed()

// NewCharge returns the charge for a series. A tenant is established if it has had series since
// before the charged ones.
func NewCharge(ls labels.Labels, tenant uint64, established bool, weight float64) Charge {
	c := Charge{tenant: tenant, metric: maphash.String(seed, MetricOf(ls)), weight: weight}
	switch job := ls.Has(model.JobLabel); {
	case job && established:
		c.pool = establishedJobs
	case job:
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

// leaf identifies the series of one metric in one tenant.
func (c Charge) leaf() uint64 { return c.tenant + c.metric }

// account holds the charges of a tenant or a metric.
type account struct {
	total  float64
	spread float64 // The sum over its leaves, each capped at small.
}

// Ledger sums up charges. Not safe for concurrent use.
type Ledger struct {
	leaves  map[uint64]float64
	tenants map[uint64]account
	metrics map[uint64]account
	pools   [numPools]float64 // The sum over the pool's tenants, each capped at small.
}

// NewLedger returns a ledger without charges.
func NewLedger() *Ledger {
	return &Ledger{leaves: map[uint64]float64{}, tenants: map[uint64]account{}, metrics: map[uint64]account{}}
}

// Add adds a charge.
func (l *Ledger) Add(c Charge) { l.add(c, c.weight) }

// Remove undoes Add.
func (l *Ledger) Remove(c Charge) { l.add(c, -c.weight) }

func (l *Ledger) add(c Charge, weight float64) {
	capped := func(before float64) float64 { return min(before+weight, small) - min(before, small) }
	leaf, tenant, metric := l.leaves[c.leaf()], l.tenants[c.tenant], l.metrics[c.metric]
	l.pools[c.pool] += capped(tenant.total)
	// Empty accounts are deleted, because batches that are never committed could add any number.
	empty := func(before float64) bool { return before+weight < c.weight/2 }
	put(l.leaves, c.leaf(), leaf+weight, empty(leaf))
	put(l.tenants, c.tenant, account{tenant.total + weight, tenant.spread + capped(leaf)}, empty(tenant.total))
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
	return int64(28*len(l.leaves) + 40*(len(l.tenants)+len(l.metrics)))
}

// Exceeds reports whether a tenant has used up its share of the given room.
func (l *Ledger) Exceeds(tenant uint64, room float64) bool {
	total := l.tenants[tenant].total
	return total > 0 && total >= room
}

// Check decides on a new series that exceeds the limit. room is what is left below the ceiling of
// its class.
func (l *Ledger) Check(c Charge, class Class, room float64) Cause {
	if room -= c.weight; room < 0 {
		return Exhausted
	}
	leaf, tenant, metric := l.leaves[c.leaf()], l.tenants[c.tenant], l.metrics[c.metric]
	switch {
	case class == Report && reportMetrics*leaf > room:
		return Tenant
	case class == RuleOutput && metric.total > room:
		return Rule
	case class != Ordinary:
		return None
	case tenant.spread > room:
		return Tenant
	case leaf+c.weight > room, tenant.total > room && leaf >= small:
		return Metric
	}
	// The tenant is within its share, but may be one of very many.
	crowdedMetric, crowdedPool := metric.spread >= crowded, c.pool != establishedJobs && l.pools[c.pool] >= crowded
	aboveHalf := tenant.spread > room-Reserve/2
	switch {
	case crowdedMetric && (crowdedPool || aboveHalf):
		return ManyJobs
	case crowdedPool && aboveHalf:
		return ManyTenants
	}
	return None
}
