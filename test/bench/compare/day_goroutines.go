// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
)

// census counts goroutines by the function that they were started with.
type census map[string]int

// takeCensus adds a census of all nodes to the record.
func (d *dayRun) takeCensus(ctx context.Context) error {
	all := census{}
	for _, s := range d.servers[1:] {
		err := retryOn(ctx, s, func(ctx context.Context) error {
			c := s.Client()
			defer c.Close()
			resp, err := c.Get(ctx, "/debug/pprof/goroutine", url.Values{"debug": {"1"}})
			if err == nil {
				all.add(string(resp.Body))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	d.record.censuses = append(d.record.censuses, all)
	return nil
}

// add counts the goroutines of a profile in text form. Each stack there is a line "COUNT @ ...",
// and then a line "# ADDRESS FUNCTION+OFFSET FILE" for each frame, the innermost first.
func (c census) add(profile string) {
	for stack := range strings.SplitSeq(profile, "\n\n") {
		count, function := 0, ""
		for line := range strings.Lines(stack) {
			fields := strings.Fields(line)
			switch {
			case len(fields) > 1 && fields[1] == "@":
				count, _ = strconv.Atoi(fields[0])
			case len(fields) > 2 && strings.HasPrefix(line, "#\t") && !strings.HasPrefix(fields[2], "sync."):
				function, _, _ = strings.Cut(path.Base(fields[2]), "+")
			}
		}
		c[function] += count
	}
}

// grownGoroutines names the goroutines that the nodes had more of in the last quarter of the run
// than in the second. It compares the minimums, which omit most goroutines of passing work.
func (r *dayRecord) grownGoroutines() string {
	hours := len(r.censuses)
	fewest := func(function string, quarter int) int {
		censuses := r.censuses[quarter*hours/4 : (quarter+1)*hours/4]
		return slices.Min(values(censuses, func(c census) int { return c[function] }))
	}
	var grown []string
	for _, function := range slices.Sorted(maps.Keys(r.censuses[hours-1])) {
		before, after := fewest(function, 1), fewest(function, 3)
		if after > before {
			grown = append(grown, fmt.Sprintf("%s from %d to %d", function, before, after))
		}
	}
	return strings.Join(grown, ", ")
}
