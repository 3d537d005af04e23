// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package history

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
)

const (
	// warmTime is how long a query is repeated after a cold start. It is repeated at least once.
	warmTime = 2 * time.Second
	// maxQueryTime is the time per query after which no new round starts.
	maxQueryTime = time.Minute
)

// table prints one row per query.
type table struct{ out io.Writer }

func (t *table) head(all []*contender) {
	fmt.Fprintf(t.out, "%-34s", "cold ms, warm ms, peak MiB")
	for _, c := range all {
		fmt.Fprintf(t.out, " | %-24s", c.name)
	}
	fmt.Fprintln(t.out)
}

var errDiffers = errors.New("query results differ")

// measure runs a query on each contender in turn, checks that the results are equal, and prints a
// row.
func (t *table) measure(ctx context.Context, rounds int, q query, all []*contender) error {
	cold, warm, peak := make([][]time.Duration, len(all)), make([][]time.Duration, len(all)), make([]int64, len(all))
	want := ""
	for n, start := 0, time.Now(); n < rounds && time.Since(start) < maxQueryTime; n++ {
		for i, c := range all {
			if err := c.restart(ctx); err != nil {
				return err
			}
			for n, start := 0, time.Now(); n < 2 || time.Since(start) < warmTime; n++ {
				took, got, err := q.run(ctx, c.servers[len(c.servers)-1])
				if err != nil {
					return fmt.Errorf("%s: %w", c.name, err)
				}
				if want == "" {
					want = got
				}
				if got != want {
					at := max(0, commonPrefix(got, want)-50)
					return fmt.Errorf("%w from byte %d: %s returned %.200s, want %.200s", errDiffers, at, c.name, got[at:], want[at:])
				}
				if n == 0 {
					cold[i] = append(cold[i], took)
				} else {
					warm[i] = append(warm[i], took)
				}
			}
			used, err := c.peak()
			if err != nil {
				return err
			}
			peak[i] = max(peak[i], used)
			if err := c.stop(); err != nil { // Free the machine for the next contender.
				return err
			}
		}
	}
	cells := []string{fmt.Sprintf("%-34s", q.name)}
	for i := range all {
		cells = append(cells, fmt.Sprintf("%7d %7d %8.0f", median(cold[i]).Milliseconds(), median(warm[i]).Milliseconds(), bench.MiB(peak[i])))
	}
	fmt.Fprintln(t.out, strings.Join(cells, " | "))
	return nil
}

// commonPrefix returns the number of bytes in which a and b agree at their start.
func commonPrefix(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

func median(of []time.Duration) time.Duration {
	slices.Sort(of)
	return of[len(of)/2]
}
