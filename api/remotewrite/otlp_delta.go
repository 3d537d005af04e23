// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"context"
	"fmt"

	"github.com/open-telemetry/opentelemetry-collector-contrib/processor/deltatocumulativeprocessor"
	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/processor"
	"go.opentelemetry.io/otel/metric/noop"

	"github.com/deucaliondb/deucalion/internal/util/memory"
)

const (
	// streamBytes is what the sum of one delta series takes, about.
	streamBytes = 1 << 10

	// What OpenTelemetry's libraries send: buckets finer than the last scale, or narrower than the first one is wide, cannot hold a number.
	minScale, maxScale = -11, 20
	maxZeroThreshold   = 1e100
)

// newSum returns what turns delta samples into sums, in place. A goroutine forgets idle series as long as the process lives.
func newSum() (consumer.Metrics, error) {
	done, err := consumer.NewMetrics(func(context.Context, pmetric.Metrics) error { return nil })
	if err != nil {
		return nil, err
	}
	factory := deltatocumulativeprocessor.NewFactory()
	config := factory.CreateDefaultConfig().(*deltatocumulativeprocessor.Config)
	config.MaxStreams = int(memory.Share(1./4, int64(config.MaxStreams)) / streamBytes)
	sum, err := factory.CreateMetrics(context.Background(), processor.Settings{
		ID:                component.NewID(factory.Type()),
		TelemetrySettings: component.TelemetrySettings{MeterProvider: noop.NewMeterProvider()},
	}, config, done)
	if err != nil {
		return nil, fmt.Errorf("conversion of delta samples: %w", err)
	}
	return sum, sum.Start(context.Background(), nil)
}

// siftSums takes those histograms out of md that cannot be summed up: the library would panic, or count for minutes, and leave the series
// locked, so that each later request with it waits for ever.
func siftSums(md pmetric.Metrics, out *unfit) {
	for _, rm := range md.ResourceMetrics().All() {
		for _, sm := range rm.ScopeMetrics().All() {
			for _, m := range sm.Metrics().All() {
				if m.Type() != pmetric.MetricTypeExponentialHistogram {
					continue
				}
				m.ExponentialHistogram().DataPoints().RemoveIf(func(p pmetric.ExponentialHistogramDataPoint) bool {
					if summable(p) {
						return false
					}
					out.note(1, reasonHistogram, "metric %q: scale %d, offsets %d and %d or zero threshold %g cannot be", briefName(m), p.Scale(), p.Positive().Offset(), p.Negative().Offset(), p.ZeroThreshold())
					return true
				})
			}
		}
	}
}

func summable(p pmetric.ExponentialHistogramDataPoint) bool {
	if p.Scale() < minScale || p.Scale() > maxScale || !(p.ZeroThreshold() >= 0 && p.ZeroThreshold() <= maxZeroThreshold) {
		return false
	}
	most := int32(1100) << max(p.Scale(), 0) // floats lie between 2^-1074 and 2^1024
	return max(p.Positive().Offset(), p.Negative().Offset()) <= most && min(p.Positive().Offset(), p.Negative().Offset()) >= -most
}
