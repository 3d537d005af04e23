// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package collector_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"time"

	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"
)

const (
	interval = 10 * time.Second
	// exemplarsPerPoint is the number of exemplars of each data point that is not a gauge.
	exemplarsPerPoint = 4
)

// application produces the metrics of an instrumented program.
type application struct {
	start  time.Time
	random *rand.Rand
}

// export returns the metrics at the end of the nth interval, counted from 1.
func (a application) export(n uint64) pmetric.Metrics {
	md := pmetric.NewMetrics()
	resource := md.ResourceMetrics().AppendEmpty()
	resource.Resource().Attributes().PutStr("service.name", "shop")
	resource.Resource().Attributes().PutStr("service.instance.id", "i1")
	resource.Resource().Attributes().PutStr("host.name", "höst")
	metrics := resource.ScopeMetrics().AppendEmpty().Metrics()
	add := func(name, unit string) pmetric.Metric {
		m := metrics.AppendEmpty()
		m.SetName(name)
		m.SetUnit(unit)
		m.SetDescription(fmt.Sprintf("Help for %s.", name))
		return m
	}
	end := a.start.Add(time.Duration(n) * interval)

	gauge := add("queue.size", "").SetEmptyGauge().DataPoints().AppendEmpty()
	gauge.SetTimestamp(pcommon.NewTimestampFromTime(end))
	gauge.SetIntValue(int64(n))

	sum := add("requests", "{request}").SetEmptySum()
	sum.SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
	sum.SetIsMonotonic(true)
	counter := sum.DataPoints().AppendEmpty()
	counter.SetIntValue(int64(10 * n))
	a.fill(counter, end)

	histogram := add("http.duration", "s").SetEmptyHistogram()
	histogram.SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
	classic := histogram.DataPoints().AppendEmpty()
	classic.ExplicitBounds().FromRaw([]float64{0.1, 1})
	classic.BucketCounts().FromRaw([]uint64{n, 2 * n, 3 * n})
	classic.SetCount(6 * n)
	classic.SetSum(2.5 * float64(n))
	a.fill(classic, end)

	exponential := add("db.duration", "s").SetEmptyExponentialHistogram()
	exponential.SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
	native := exponential.DataPoints().AppendEmpty()
	native.SetScale(3)
	native.Positive().BucketCounts().FromRaw([]uint64{n, 2 * n, 3 * n})
	native.SetCount(6 * n)
	native.SetSum(2.5 * float64(n))
	a.fill(native, end)
	return md
}

type dataPoint interface {
	Attributes() pcommon.Map
	SetStartTimestamp(t pcommon.Timestamp)
	SetTimestamp(t pcommon.Timestamp)
	Exemplars() pmetric.ExemplarSlice
}

// fill gives p its times, and exemplars in random order. Their timestamps differ, because Prometheus
// drops an out-of-order exemplar whose timestamp is taken.
func (a application) fill(p dataPoint, end time.Time) {
	p.Attributes().PutStr("http.route", "/cart")
	p.SetStartTimestamp(pcommon.NewTimestampFromTime(a.start))
	p.SetTimestamp(pcommon.NewTimestampFromTime(end))
	for _, seconds := range a.random.Perm(exemplarsPerPoint) {
		var trace pcommon.TraceID
		binary.BigEndian.PutUint64(trace[:], a.random.Uint64())
		x := p.Exemplars().AppendEmpty()
		x.SetTimestamp(pcommon.NewTimestampFromTime(end.Add(-time.Duration(seconds) * time.Second)))
		x.SetDoubleValue(2 * a.random.Float64())
		x.SetTraceID(trace)
	}
}
