// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"hash/maphash"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// TenantID identifies a tenant, the unit that has a fair share of the series limit: a job or, for
// series without a job label, a metric name. It is a hash that is only valid in this process.
type TenantID uint64

type tenant struct {
	firstID uint64 // The first series since the tenant last had none.
	series  int
}

// TenantOf returns the tenant of a series.
func (t *Table) TenantOf(ls labels.Labels) TenantID {
	if job := ls.Get(model.JobLabel); job != "" {
		return t.tenantID(job, "")
	}
	return t.tenantID("", ls.Get(model.MetricNameLabel))
}

func (t *Table) tenantID(job, metric string) TenantID {
	if job != "" {
		return TenantID(maphash.String(t.sums.Seed, job))
	}
	return ^TenantID(maphash.String(t.sums.Seed, metric))
}

// TenantPredates reports whether the tenant has had series since before the given series ID was
// assigned. Safe for concurrent use.
func (t *Table) TenantPredates(id TenantID, seriesID uint64) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	x, ok := t.tenants[id]
	return ok && x.firstID < seriesID
}

// countTenant adds n to the number of series of a tenant. t.mu must be held.
func (t *Table) countTenant(id TenantID, s *Series, n int) {
	x, ok := t.tenants[id]
	if !ok {
		x.firstID = s.ID
		t.size.tenants.Add(1)
	}
	if x.series += n; x.series == 0 {
		delete(t.tenants, id)
		t.size.tenants.Add(-1)
	} else {
		t.tenants[id] = x
	}
}
