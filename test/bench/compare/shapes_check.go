// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/deucaliondb/deucalion/test/bench/shapes"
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
}

// inspect times the list of targets, and verifies that both sides have done the same work.
func (r *shapeRun) inspect(ctx context.Context) error {
	// The samples of the last interval may still be on their way.
	span := r.opts.Duration - shapes.Interval
	end := r.began.Add(span)
	var errs []error
	for i := range r.sides {
		s := &r.sides[i]
		leader, err := s.leader(ctx)
		if leader > 0 {
			err = errors.New("the leader has changed during the measurement")
		}
		scrapes, errScrapes := s.servers[0].total(ctx, "sum_over_time", []string{"up"}, span, end)
		recorded, errRecorded := s.servers[0].total(ctx, "count_over_time", r.shape.Recorded, span, end)
		s.work = work{scrapes, recorded, float64(s.receiver.Samples(r.began, end))}
		errs = append(errs, err, errScrapes, errRecorded)
	}
	return errors.Join(append(errs, r.timeTargets(ctx), checkWork(r.shape, r.sides[0].work, r.sides[1].work))...)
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
