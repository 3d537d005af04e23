// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// awaitStableOwners waits until all nodes have scraped their own targets for a whole interval, and
// returns the node of each instance.
func awaitStableOwners(ctx context.Context, c *client.Client, nodes int) (map[string]string, error) {
	var before map[string]string
	for {
		owners, err := targetOwners(ctx, c)
		distinct := slices.Compact(slices.Sorted(maps.Values(owners)))
		if len(owners) == failoverTargets && len(distinct) == nodes && maps.Equal(owners, before) {
			return owners, nil
		}
		before = owners
		if done := sleep(ctx, failoverScrapeInterval); done != nil {
			return nil, errors.Join(fmt.Errorf("waiting for %d targets on %d nodes, have %v: %w", failoverTargets, nodes, owners, done), err)
		}
	}
}

// targetOwners returns the node of each instance that is up.
func targetOwners(ctx context.Context, c *client.Client) (map[string]string, error) {
	var data struct {
		ActiveTargets []struct {
			Labels       map[string]string
			Node, Health string
		}
	}
	err := c.Data(ctx, "/api/v1/targets", nil, &data)
	owners := map[string]string{}
	for _, target := range data.ActiveTargets {
		if target.Health == "up" {
			owners[target.Labels["instance"]] = target.Node
		}
	}
	return owners, err
}

type scrapeCount struct{ due, lost int }

// add counts the scrapes of one target that were due between two times, given its samples of up. The
// schedule follows from the last sample before from. A scrape is lost if no successful one is stored
// between its time and that of the next, so a late scrape counts.
func (s *scrapeCount) add(up []client.Sample, from, to int64) error {
	interval := failoverScrapeInterval.Milliseconds()
	// jitter is how much earlier than scheduled a scrape may appear, if the reference was late.
	jitter := interval / 10
	up = slices.DeleteFunc(slices.Clone(up), func(x client.Sample) bool { return x.Bits != math.Float64bits(1) })
	next := slices.IndexFunc(up, func(x client.Sample) bool { return x.T >= from })
	if next < 0 {
		next = len(up)
	}
	if next == 0 {
		return errors.New("no scrape before the fault")
	}
	for due := up[next-1].T + interval; due < to; due += interval {
		s.due++
		if !slices.ContainsFunc(up, func(x client.Sample) bool { return due-jitter <= x.T && x.T < due+interval-jitter }) {
			s.lost++
		}
	}
	return nil
}

// countScrapes counts the scrapes between two times, separately for the targets that the node failed
// had before.
func countScrapes(ctx context.Context, c *client.Client, owners map[string]string, failed string, from, to time.Time) (others, own scrapeCount, _ error) {
	data, err := c.At(client.Linearizable).Read(ctx, from.Add(-time.Minute).UnixMilli(), math.MaxInt64, &prompb.LabelMatcher{Name: "__name__", Value: "up"})
	if err != nil {
		return others, own, err
	}
	for instance, node := range owners {
		count := &others
		if node == failed {
			count = &own
		}
		up := data[client.Key(client.Labels("__name__", "up", "instance", instance, "job", "app"))]
		if err := count.add(up, from.UnixMilli(), to.UnixMilli()); err != nil {
			return others, own, fmt.Errorf("%s: %w", instance, err)
		}
	}
	return others, own, nil
}
