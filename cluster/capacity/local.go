// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package capacity

import (
	"sync/atomic"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/memory"
)

// Auto is the series limit that derives a node's capacity from its memory limit.
const Auto = -1

const (
	// A published value follows its estimate only if they differ by more than 1/steadyDivisor.
	steadyDivisor = 50
	// The estimate of the number of series starts from priorSeries series with typical labels.
	priorSeries, typicalLabelBytes = 1000, 100
)

// localCapacity derives the capacity of this node from its memory policy.
type localCapacity struct {
	fsm       *fsm.FSM
	maxSeries int64 // The value of --storage.max-series.
	current   atomic.Pointer[protocol.NodeCapacity]
}

func (c *localCapacity) get() protocol.NodeCapacity {
	if current := c.current.Load(); current != nil {
		return *current
	}
	return protocol.NodeCapacity{}
}

// allowance returns the memory for series. A node with peers keeps the overdraft for the targets
// that it may have to take over. A single node already scrapes all of them, so its scrape caches
// may use the overdraft.
func (c *localCapacity) allowance(single bool) int64 {
	p := c.fsm.Memory()
	allowance := p.Allowance(memory.Series)
	if !single || allowance == memory.Unlimited {
		return allowance
	}
	return min(allowance+p.Used(memory.ScrapeCache), p.OverdraftAllowance(memory.Series))
}

// update recomputes the capacity. single is true if the cluster has no other member. It must not be
// called concurrently.
func (c *localCapacity) update(single bool) {
	c.fsm.Memory().Refresh()
	maxSeries, allowance := max(c.maxSeries, 0), c.allowance(single)
	if c.maxSeries == 0 || allowance == memory.Unlimited {
		c.current.Store(&protocol.NodeCapacity{Series: maxSeries})
		return
	}
	old, series, labelBytes := c.get(), c.fsm.SeriesCount(), c.fsm.LabelBytes()
	used, fits := fsm.NominalBytes(series, labelBytes), c.fsm.SeriesCapacity(allowance)
	// The reserve lies above the limit and must fit too. But when other consumers grow, the limit
	// does not follow them below the existing series right away, because that would take the reserve
	// from the jobs that it is meant for.
	bytes := steady(old.Bytes, max(int64(float64(fits)/(1+fsm.SeriesReserve)), min(old.Bytes, used, fits)))

	perSeries := fsm.NominalBytes(1, (labelBytes+priorSeries*typicalLabelBytes)/(series+priorSeries))
	next := protocol.NodeCapacity{
		Series:     steady(old.Series, bytes/perSeries),
		LabelBytes: steady(old.LabelBytes, bytes-fsm.NominalBytes(series, 0)),
		Short:      float64(used) >= float64(bytes)*(1+fsm.SeriesReserve),
		Bytes:      bytes,
		MaxSeries:  maxSeries,
	}
	if maxSeries > 0 {
		next.Series = min(next.Series, maxSeries)
	}
	c.current.Store(&next)
}

// steady returns old if estimate is close to it, and otherwise estimate. The result is positive,
// because 0 would mean no limit.
func steady(old, estimate int64) int64 {
	if old > 0 && max(estimate-old, old-estimate) <= old/steadyDivisor {
		return old
	}
	return max(estimate, 1)
}
