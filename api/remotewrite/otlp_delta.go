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
	// streamBytes is the approximate memory needed to accumulate one delta series.
	streamBytes = 1 << 10

	// minScale and maxScale are the range of scales that OpenTelemetry's SDKs send. Outside this
	// range, buckets are too narrow or too wide to be meaningful.
	minScale, maxScale = -11, 20
	maxZeroThreshold   = 1e100
)

// newDeltaConverter returns a consumer that converts delta samples to cumulative ones in place. It
// starts a goroutine that expires idle series and runs until the process exits.
func newDeltaConverter() (consumer.Metrics, error) {
	done, err := consumer.NewMetrics(func(context.Context, pmetric.Metrics) error { return nil })
	if err != nil {
		return nil, err
	}
	factory := deltatocumulativeprocessor.NewFactory()
	config := factory.CreateDefaultConfig().(*deltatocumulativeprocessor.Config)
	config.MaxStreams = int(min(int64(config.MaxStreams), memory.MaxDeltaStreamBytes()/streamBytes))
	converter, err := factory.CreateMetrics(context.Background(), processor.Settings{
		ID:                component.NewID(factory.Type()),
		TelemetrySettings: component.TelemetrySettings{MeterProvider: noop.NewMeterProvider()},
	}, config, done)
	if err != nil {
		return nil, fmt.Errorf("create delta-to-cumulative converter: %w", err)
	}
	return converter, converter.Start(context.Background(), nil)
}

// dropUnconvertible removes the exponential histograms that the delta converter cannot handle. The
// converter would panic or run for minutes with the series locked, which would block every later
// request for that series forever.
func dropUnconvertible(md pmetric.Metrics, out *droppedPoints) {
	for _, rm := range md.ResourceMetrics().All() {
		for _, sm := range rm.ScopeMetrics().All() {
			for _, m := range sm.Metrics().All() {
				if m.Type() != pmetric.MetricTypeExponentialHistogram {
					continue
				}
				m.ExponentialHistogram().DataPoints().RemoveIf(func(p pmetric.ExponentialHistogramDataPoint) bool {
					if convertible(p) {
						return false
					}
					out.drop(1, reasonHistogram, "metric %q: scale %d, offsets %d and %d, or zero threshold %g is out of range",
						briefName(m), p.Scale(), p.Positive().Offset(), p.Negative().Offset(), p.ZeroThreshold())
					return true
				})
			}
		}
	}
}

func convertible(p pmetric.ExponentialHistogramDataPoint) bool {
	if p.Scale() < minScale || p.Scale() > maxScale || !(p.ZeroThreshold() >= 0 && p.ZeroThreshold() <= maxZeroThreshold) {
		return false
	}
	maxOffset := int32(1100) << max(p.Scale(), 0) // Floats range from 2^-1074 to 2^1024.
	return max(p.Positive().Offset(), p.Negative().Offset()) <= maxOffset &&
		min(p.Positive().Offset(), p.Negative().Offset()) >= -maxOffset
}
