// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"slices"

	"github.com/deucaliondb/deucalion/test/bench/shapes"
)

// push runs the senders of the shape against the servers of one side, during the warm-up, the
// measurement and the profiles. It returns an error if a measured write has failed.
func (r *shapeRun) push(ctx context.Context, servers []*meteredServer) error {
	var urls []string
	for _, s := range servers {
		urls = append(urls, "http://"+s.Addr+"/api/v1/write")
	}
	report := r.shape.Fleet.Run(ctx, urls, r.opts.WarmUp, r.opts.Duration+r.opts.profileTime())
	for _, s := range servers {
		s.cost[writeMillis] = report.P50.Seconds() * 1000
	}
	if len(report.Errors) > 0 {
		return fmt.Errorf("writes to %s and its peers have failed: %v", servers[0].Name, report.Errors)
	}
	return ctx.Err()
}

// printSenderTable prints the write latencies of the shapes that have senders, if there are any.
func printSenderTable(o ShapeOptions, byTitle map[string][]shapeResult) {
	o.Shapes = slices.DeleteFunc(slices.Clone(o.Shapes), func(s shapes.Shape) bool { return s.Fleet.Senders == 0 })
	if len(o.Shapes) == 0 {
		return
	}
	printShapeTable(o, byTitle, []shapeColumn{
		{o.referenceName() + ", median ms per write", shapeResult.reference, writeMillis, false},
		{"Deucalion", shapeResult.leader, writeMillis, false},
	})
}
