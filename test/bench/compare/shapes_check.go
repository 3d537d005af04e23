// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/url"
	"strconv"
	"time"

	"github.com/deucaliondb/deucalion/test/bench/shapes"
	"github.com/deucaliondb/deucalion/test/framework/client"
)

const (
	// workTolerance is the share by which the work of the two sides may differ. Their schedules have
	// different offsets, so a target that is replaced can get one more scrape from one of them.
	workTolerance = 0.01
	// targetRequests is how often the list of targets is requested from each server.
	targetRequests = 5
)

// work counts what one side has done in the checked time range.
type work struct {
	scrapes, recorded, sent float64
	scraped                 float64 // Samples, as the server reports them.
	probed                  float64 // Stored samples of the shape's Probe.
}

// inspect times the list of targets, and verifies that all servers have done the same work.
func (r *shapeRun) inspect(ctx context.Context) error {
	// The samples of the last interval may still be on their way.
	span := r.opts.Duration - shapes.Interval
	end := r.began.Add(span)
	expected := float64(r.shape.Samples()) * float64(span/shapes.Interval)
	errs := []error{r.timeTargets(ctx)}
	for i := range r.sides {
		s := &r.sides[i]
		leader, err := s.leader(ctx)
		if leader > 0 {
			err = errors.New("the leader has changed during the measurement")
		}
		errs = append(errs, err)
		for _, server := range s.servers {
			s.work, err = server.storedWork(ctx, r.shape, span, end)
			s.work.sent = float64(s.receiver.Samples(r.began, end))
			shape, reference := r.shape, r.sides[referenceSide].work
			if i == victoriaSide { // It evaluates no rules.
				shape.Recorded, reference.recorded = nil, 0
			}
			if err = errors.Join(err, checkWork(shape, reference, s.work), checkScraped(expected, s.work.scraped)); err != nil {
				errs = append(errs, fmt.Errorf("%s, %s: %w", sideLabels[i], server.Name, err))
			}
		}
	}
	return errors.Join(errs...)
}

// storedWork returns the work that queries show, which omits the sent samples.
func (s *meteredServer) storedWork(ctx context.Context, shape shapes.Shape, span time.Duration, end time.Time) (work, error) {
	scrapes, errScrapes := s.total(ctx, "sum_over_time", []string{"up"}, span, end)
	scraped, errScraped := s.total(ctx, "sum_over_time", []string{"scrape_samples_scraped"}, span, end)
	recorded, errRecorded := s.total(ctx, "count_over_time", shape.Recorded, span, end)
	probed, errProbed := s.probe(ctx, shape.Probe, span, end)
	w := work{scrapes: scrapes, scraped: scraped, recorded: recorded, probed: probed}
	return w, errors.Join(errScrapes, errScraped, errRecorded, errProbed)
}

// probe counts the stored samples of a selector, which may be empty. It omits NaN, because
// VictoriaMetrics also returns stale markers.
func (s *meteredServer) probe(ctx context.Context, selector string, span time.Duration, end time.Time) (n float64, _ error) {
	if selector == "" {
		return 0, nil
	}
	c := s.Client()
	defer c.Close()
	var data struct {
		Result []struct {
			Values     []client.Point `json:"values"`
			Histograms []any          `json:"histograms"`
		} `json:"result"`
	}
	params := url.Values{"query": {fmt.Sprintf("%s[%s]", selector, span)}, "time": {client.Seconds(end.UnixMilli())}}
	if err := c.Data(ctx, "/api/v1/query", params, &data); err != nil {
		return 0, err
	}
	for _, series := range data.Result {
		n += float64(len(series.Histograms))
		for _, p := range series.Values {
			if p.Value != "NaN" {
				n++
			}
		}
	}
	return n, nil
}

// checkScraped returns an error if a server has not scraped the expected samples. 0 expects any number.
func checkScraped(expected, scraped float64) error {
	if expected > 0 && math.Abs(scraped-expected) > workTolerance*expected {
		return fmt.Errorf("scraped %.0f samples instead of %.0f; is --warm-up too short, or the machine overloaded?", scraped, expected)
	}
	return nil
}

// checkWork returns an error if the sides differ, or if both have omitted a part of the shape.
func checkWork(s shapes.Shape, other, ours work) error {
	check := func(name string, expected bool, other, ours float64) error {
		switch {
		case math.Abs(ours-other) > workTolerance*other:
			return fmt.Errorf("%s differ: %.0f instead of %.0f", name, ours, other)
		case expected && other == 0:
			return fmt.Errorf("there are no %s", name)
		}
		return nil
	}
	return errors.Join(
		check("stored scrapes", s.Targets() > 0, other.scrapes, ours.scrapes),
		check("stored samples", s.Probe != "", other.probed, ours.probed),
		check("stored rule results", len(s.Recorded) > 0, other.recorded, ours.recorded),
		check("sent samples", s.RemoteWrite, other.sent, ours.sent),
	)
}

// total returns the sum of a range function over all series of the selectors.
func (s *meteredServer) total(ctx context.Context, function string, selectors []string, span time.Duration, end time.Time) (sum float64, _ error) {
	c := s.Client()
	defer c.Close()
	for _, selector := range selectors {
		result, err := c.Query(ctx, fmt.Sprintf("sum(%s(%s[%s]))", function, selector, span), end.UnixMilli())
		if err != nil {
			return 0, fmt.Errorf("%s: %w", s.Name, err)
		}
		for _, series := range result.Series {
			value, err := strconv.ParseFloat(series.Points[0].Value, 64)
			if err != nil {
				return 0, err
			}
			sum += value
		}
	}
	return sum, nil
}

// timeTargets requests /api/v1/targets from the servers in turn. It does not ask for compression,
// which would add the same time to both sides.
func (r *shapeRun) timeTargets(ctx context.Context) error {
	took := map[*meteredServer][]float64{}
	for range targetRequests {
		for _, s := range r.servers() {
			began := time.Now()
			if err := fetch(ctx, "http://"+s.Addr+"/api/v1/targets", "identity"); err != nil {
				return fmt.Errorf("targets of %s: %w", s.Name, err)
			}
			took[s] = append(took[s], time.Since(began).Seconds()*1000)
		}
	}
	for s, ms := range took {
		s.cost[targetsMillis] = median(ms)
	}
	return nil
}
