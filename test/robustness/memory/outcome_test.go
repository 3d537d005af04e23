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
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// patience is how long a client retries, and how long a node may take to recover from a load.
const patience = time.Minute

// reasonPattern matches the errors that tell an operator that the load was too large. The last two are
// the PromQL engine's errors for --query.timeout.
var reasonPattern = regexp.MustCompile(`(?i)memory|limit|too (many|large)|query timed out|expanding series: context deadline`)

// A load is work of a fixed size that can be run against several servers at once.
type load interface {
	// run applies the load to s and records the result of each operation in o. The returned
	// function checks that s has all the data that it acknowledged.
	run(ctx context.Context, s *server, o *outcome) (verify func(context.Context) error)
}

// outcome describes how a server handled a load. An operation is a write request, a scrape or a
// query.
type outcome struct {
	mu       sync.Mutex // Protects the next four fields while the load runs.
	accepted int
	rejected int
	reason   error // The first rejection.
	fault    error // The first failure that was not a rejection with a reason.

	panels  []*client.Result // Indexed by panel. Nil for a failed query.
	crash   error
	peakMiB int64
	elapsed time.Duration
}

// record counts an operation that returned err.
func (o *outcome) record(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case err == nil:
		o.accepted++
	case reasonPattern.MatchString(err.Error()):
		o.rejected++
		o.reason = cmp.Or(o.reason, err)
	default:
		o.fault = cmp.Or(o.fault, fmt.Errorf("failed without a reason: %w", err))
	}
}

// check records err, if any, as a failure of the named step.
func (o *outcome) check(step string, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err != nil && o.fault == nil {
		o.fault = fmt.Errorf("%s: %w", step, err)
	}
}

func (o *outcome) survived() bool { return o.crash == nil && o.fault == nil }
func (o *outcome) served() bool   { return o.survived() && o.rejected == 0 }

func (o *outcome) String() string {
	switch {
	case o.crash != nil:
		return "crashed"
	case o.fault != nil:
		return "failed"
	case o.rejected > 0:
		return fmt.Sprintf("rejected %.0f%%", math.Ceil(100*float64(o.rejected)/float64(o.rejected+o.accepted)))
	}
	return "served"
}

// apply runs l against s, and then checks that s has kept the data and still serves another job.
func apply(ctx context.Context, l load, s *server) (_ *outcome, verify func(context.Context) error) {
	o, start := &outcome{}, time.Now()
	ctx, cancel := s.whileRunning(ctx)
	defer cancel()
	verify = l.run(ctx, s, o)
	o.elapsed = time.Since(start)
	if o.fault == nil {
		o.check("serving another job after the load", serveOtherJob(ctx, s))
	}
	if o.fault == nil {
		o.check("reading acknowledged data", verify(ctx))
	}
	o.finish(s)
	return o, verify
}

// finish records the final state of the process.
func (o *outcome) finish(s *server) {
	if exited, err := s.Process().Exited(); exited {
		o.crash = cmp.Or(err, errors.New("exit status 0"))
	}
	o.peakMiB = s.peakMiB.Load()
}

// serveOtherJob writes new series of a small job, and reads them back.
func serveOtherJob(ctx context.Context, s *server) error {
	const count = 100
	return retry(ctx, func(ctx context.Context) error {
		now := time.Now().UnixMilli()
		series := make([]prompb.TimeSeries, count)
		for i := range series {
			series[i].Labels = client.Labels("__name__", "db_connections", "job", "db", "pool", strconv.Itoa(i))
			series[i].Samples = []prompb.Sample{{Timestamp: now, Value: 1}}
		}
		if err := s.api.Write(ctx, series); err != nil {
			return err
		}
		result, err := s.api.Query(ctx, "sum(db_connections)", now)
		if err != nil {
			return err
		}
		return expectValue(result, now, count)
	})
}

// expectValue checks the value at time t, in milliseconds, of a result with a single series.
func expectValue(r *client.Result, t int64, want int) error {
	got := "nothing"
	for _, s := range r.Series {
		for _, p := range s.Points {
			if millis(p) == t {
				got = p.Value
			}
		}
	}
	if got != strconv.Itoa(want) {
		return fmt.Errorf("at %s: got %s, want %d", client.Seconds(t), got, want)
	}
	return nil
}

func millis(p client.Point) int64 {
	seconds, _ := p.T.Float64()
	return int64(math.Round(seconds * 1000))
}
