// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"
)

// other is the name under which the memory that no consumer reports is shown.
const other = "other"

// Report describes how a node uses its memory. It is part of the HTTP API.
type Report struct {
	// LimitBytes is GOMEMLIMIT. It is 0 if there is no limit.
	LimitBytes int64            `json:"limit_bytes"`
	Consumers  []ConsumerReport `json:"consumers"`
}

// ConsumerReport describes one consumer.
type ConsumerReport struct {
	Name  string `json:"name"`
	Bytes int64  `json:"bytes"`
	// AllowanceBytes is nil if there is no limit. Allowances overlap, so they cannot be added up.
	AllowanceBytes *int64 `json:"allowance_bytes,omitempty"`
}

// Report returns the current usage.
func (p *Policy) Report() (r Report) {
	limited := p.Limit() != Unlimited
	if limited {
		r.LimitBytes = p.Limit()
	}
	for c := range numConsumers {
		x := ConsumerReport{Name: c.String(), Bytes: p.Used(c)}
		if limited {
			x.AllowanceBytes = new(p.Allowance(c))
		}
		r.Consumers = append(r.Consumers, x)
	}
	if p != nil {
		r.Consumers = append(r.Consumers, ConsumerReport{Name: other, Bytes: max(baseBytes, p.heap.untracked.Load())})
	}
	return r
}

// Register registers the metrics of the policy.
func (p *Policy) Register(reg prometheus.Registerer) {
	if reg != nil {
		reg.MustRegister(collector{p})
	}
}

var (
	usedDesc = prometheus.NewDesc("deucalion_memory_used_bytes",
		`Memory that a consumer holds or has reserved. The consumer "other" is the rest of the live heap.`, []string{"consumer"}, nil)
	allowanceDesc = prometheus.NewDesc("deucalion_memory_allowance_bytes",
		"Memory that a consumer may currently hold. Allowances overlap. +Inf if there is no limit.", []string{"consumer"}, nil)
)

type collector struct{ policy *Policy }

func (collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- usedDesc
	ch <- allowanceDesc
}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	for _, x := range c.policy.Report().Consumers {
		ch <- prometheus.MustNewConstMetric(usedDesc, prometheus.GaugeValue, float64(x.Bytes), x.Name)
		allowance := math.Inf(1)
		if x.AllowanceBytes != nil {
			allowance = float64(*x.AllowanceBytes)
		}
		if x.Name != other {
			ch <- prometheus.MustNewConstMetric(allowanceDesc, prometheus.GaugeValue, allowance, x.Name)
		}
	}
}
