// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package memory_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

func TestMain(m *testing.M) {
	// The servers inherit the environment, and would prefer GOMEMLIMIT to their cgroup's limit.
	os.Unsetenv("GOMEMLIMIT")
	harness.Main(m)
}

// TestLoads compares a node with Prometheus for every cap, kind of load and level.
func TestLoads(t *testing.T) {
	requireCgroups(t)
	stockBin := harness.BuildStock(t)
	levels := numbers(t, "DEUCALION_MEMORY_LEVELS", "85,200", "50,200")
	var rows []*row
	t.Cleanup(func() { fmt.Print(table(rows)) })
	for _, capMiB := range caps(t) {
		for _, k := range kinds {
			for _, percent := range levels {
				if testing.Short() && !k.inShortForm(percent) {
					continue
				}
				r := &row{kind: k, capMiB: capMiB, size: k.size(capMiB, percent)}
				rows = append(rows, r)
				t.Run(fmt.Sprintf("%dMiB/%s/%d", capMiB, k.name, percent), func(t *testing.T) { compare(t, stockBin, r) })
			}
		}
	}
}

// compare runs the load of r against both servers, and stores their outcomes in r.
func compare(t *testing.T, stockBin string, r *row) {
	l := r.kind.new(r.size, time.Now().Truncate(time.Second))
	if _, ok := l.(*scrapes); ok {
		t.Parallel() // Scrape loads mostly wait for the next interval.
	}
	stock, node := startStock(t, stockBin, r.capMiB), startNode(t, r.capMiB)
	var wg sync.WaitGroup
	wg.Go(func() {
		r.stock, _ = apply(t.Context(), l, stock)
		assert.NoError(t, stock.Kill())
	})
	var verify func(context.Context) error
	r.node, verify = apply(t.Context(), l, node)
	wg.Wait()
	if !testing.Short() && !r.stock.served() && r.node.survived() {
		r.node.check("after kill -9", restart(t.Context(), node, verify))
		r.node.finish(node)
	}
	t.Logf("Prometheus: %s", r.stock.details())
	t.Logf("Deucalion: %s", r.node.details())
	require.NoError(t, verdict(r.stock, r.node))
}

// restart checks that s can replay its log under the same cap without losing data.
func restart(ctx context.Context, s *server, verify func(context.Context) error) error {
	if err := errors.Join(s.Kill(), s.start()); err != nil {
		return err
	}
	ctx, cancel := s.whileRunning(ctx)
	defer cancel()
	if err := retry(ctx, s.WaitReady); err != nil {
		return err
	}
	return verify(ctx)
}

// BenchmarkCalibrate finds the largest load of each kind that Prometheus serves, to within 10%. Run
// it with -benchtime=1x after a change to a load or to Prometheus, and update perMiB in kinds.
func BenchmarkCalibrate(b *testing.B) {
	requireCgroups(b)
	stockBin, err := framework.Stock.Build(b.Context())
	require.NoError(b, err)
	for _, capMiB := range caps(b) {
		for _, k := range kinds {
			b.Run(fmt.Sprintf("%dMiB/%s", capMiB, k.name), func(b *testing.B) {
				low, high := 50, 200
				for range 4 {
					percent := int(math.Sqrt(float64(low * high)))
					l := k.new(k.size(capMiB, percent), time.Now().Truncate(time.Second))
					stock := startStock(b, stockBin, capMiB)
					o, _ := apply(b.Context(), l, stock)
					require.NoError(b, stock.Kill())
					b.Logf("%d%%: %s", percent, o.details())
					if o.served() {
						low = percent
					} else {
						high = percent
					}
				}
				require.True(b, low > 50 && high < 200, "perMiB is outside the searched range; adjust it and run again")
				b.ReportMetric(float64(k.perMiB*low/100), "served/MiB")
				b.ReportMetric(float64(k.perMiB*high/100), "failed/MiB")
			})
		}
	}
}

func caps(t testing.TB) []int { return numbers(t, "DEUCALION_MEMORY_CAPS", "200,600,2048", "200") }

// numbers returns the comma-separated integers in the named environment variable. If it is unset,
// the list is full, or short with -short.
func numbers(t testing.TB, name, full, short string) (out []int) {
	if testing.Short() {
		full = short
	}
	for s := range strings.SplitSeq(cmp.Or(os.Getenv(name), full), ",") {
		n, err := strconv.Atoi(s)
		require.NoError(t, err, name)
		out = append(out, n)
	}
	return out
}
