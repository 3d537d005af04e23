// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"math"
	"net/url"
	"strconv"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/api/sidecarpb"
)

// Exemplars sends the exemplars of the series that a query selects. Thanos Query has already
// evaluated and removed the matchers on external labels.
func (s *server) Exemplars(r *sidecarpb.ExemplarsRequest, out sidecarpb.Exemplars_ExemplarsServer) error {
	c := call[sidecarpb.ExemplarsResponse]{
		out: out, partial: r.GetPartialResponse(),
		warning: func(text string) *sidecarpb.ExemplarsResponse { return &sidecarpb.ExemplarsResponse{Warning: text} },
	}
	params := url.Values{"query": {r.GetQuery()}, "start": {formatTime(r.GetStart())}, "end": {formatTime(r.GetEnd())}}
	return c.get(s.api, "/api/v1/query_exemplars", params, func() {
		external := s.externalLabels()
		c.eachElement(func() {
			var series exemplarSeries
			c.read(&series)
			c.send(&sidecarpb.ExemplarsResponse{Series: series.convert(external)})
		})
	})
}

// formatTime converts milliseconds to seconds. It clamps the time, because the extremes of int64
// would overflow after rounding to a float.
func formatTime(millis int64) string {
	const limit = 1 << 53
	clamped := min(max(millis, -limit), limit)
	return strconv.FormatFloat(float64(clamped)/1000, 'f', 3, 64)
}

// exemplarSeries is an entry of /api/v1/query_exemplars.
type exemplarSeries struct {
	SeriesLabels labels.Labels
	Exemplars    []struct {
		Labels    labels.Labels
		Value     model.SampleValue
		Timestamp float64
	}
}

func (s *exemplarSeries) convert(external labels.Labels) *sidecarpb.ExemplarSeries {
	series := &sidecarpb.ExemplarSeries{Labels: encodeWithExternal(s.SeriesLabels, external)}
	for _, e := range s.Exemplars {
		series.Exemplars = append(series.Exemplars, &sidecarpb.Exemplar{
			Labels: encodeLabels(e.Labels), Value: float64(e.Value), Timestamp: int64(math.Round(e.Timestamp * 1000)),
		})
	}
	return series
}
