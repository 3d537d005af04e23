// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package crash_test

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

const (
	churnMetric      = "crash_victim"
	samplesPerSeries = 20
	maxLiveSeries    = 4  // The oldest series is deleted once there are more than this many.
	cleanEvery       = 15 // Number of series written between tombstone cleanups.
)

// churner writes series and then deletes all or part of them, as fast as the cluster acknowledges
// the requests. It writes the newer half of each series first, so that the older half is
// out-of-order.
type churner struct {
	targets []*client.Client
	rng     *rand.Rand
	stop    context.CancelFunc
	done    sync.WaitGroup

	gate sync.Mutex // Held during each step, including all retries.
	next int
	live []churnSeries
	want client.Data // The samples that every node must have.

	attempts int // Number of write attempts so far.
}

type churnSeries struct {
	number int
	start  int64
}

func startChurner(targets []*client.Client, seed uint64) *churner {
	ctx, cancel := context.WithCancel(context.Background())
	v := &churner{targets: targets, rng: rand.New(rand.NewPCG(seed, 1)), stop: cancel, want: client.Data{}}
	v.done.Go(func() {
		for ctx.Err() == nil {
			v.step(ctx)
			select {
			case <-ctx.Done():
			case <-time.After(50 * time.Millisecond):
			}
		}
	})
	return v
}

// Stop stops the load and cancels any request in flight.
func (v *churner) Stop() {
	v.stop()
	v.done.Wait()
}

// Pause waits for the current step to finish and blocks further steps until Resume.
func (v *churner) Pause() { v.gate.Lock() }

// Resume continues the load after Pause.
func (v *churner) Resume() { v.gate.Unlock() }

func (v *churner) step(ctx context.Context) {
	v.gate.Lock()
	defer v.gate.Unlock()
	v.write(ctx)
	if len(v.live) > maxLiveSeries {
		v.erase(ctx, v.live[0])
		v.live = v.live[1:]
	}
	if v.next%cleanEvery == 0 {
		// The result is ignored: this test needs cleanups to run, but not to finish on all nodes.
		cctx, cancel := context.WithTimeout(ctx, time.Second)
		_ = v.target().Clean(cctx)
		cancel()
	}
}

func (v *churner) target() *client.Client { return v.targets[v.rng.IntN(len(v.targets))] }

// retry repeats the idempotent operation f until it succeeds or ctx is canceled.
func (v *churner) retry(ctx context.Context, f func(context.Context, *client.Client) error) {
	for ctx.Err() == nil {
		actx, cancel := context.WithTimeout(ctx, 2*time.Second)
		err := f(actx, v.target())
		cancel()
		if err == nil {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (v *churner) write(ctx context.Context) {
	x := churnSeries{v.next, time.Now().Add(-10 * time.Minute).UnixMilli()}
	v.next++
	ls := client.Labels("__name__", churnMetric, "n", fmt.Sprint(x.number))
	var samples []prompb.Sample
	for i := range samplesPerSeries {
		samples = append(samples, prompb.Sample{Timestamp: x.start + int64(i)*1000, Value: float64(x.number*100 + i)})
	}
	for _, half := range [][]prompb.Sample{samples[samplesPerSeries/2:], samples[:samplesPerSeries/2]} {
		v.retry(ctx, func(ctx context.Context, c *client.Client) error {
			// The cluster quarantines a write for ten minutes if it was running when nodes crashed,
			// which this suite causes by chance. The user agent is part of a write's identity, so
			// vary it.
			v.attempts++
			c = c.At("")
			c.Header.Set("User-Agent", fmt.Sprint("churner/", v.attempts))
			return c.Write(ctx, []prompb.TimeSeries{{Labels: ls, Samples: half}})
		})
	}
	for _, s := range samples {
		v.want[x.key()] = append(v.want[x.key()], client.Sample{T: s.Timestamp, Bits: math.Float64bits(s.Value)})
	}
	v.live = append(v.live, x)
}

func (x churnSeries) key() string {
	return client.Key(client.Labels("__name__", churnMetric, "n", fmt.Sprint(x.number)))
}

// erase deletes either the whole series or the middle half of its samples.
func (v *churner) erase(ctx context.Context, x churnSeries) {
	params := url.Values{"match[]": {fmt.Sprintf(`%s{n="%d"}`, churnMetric, x.number)}}
	all := v.want[x.key()]
	left := []client.Sample(nil)
	if v.rng.IntN(2) == 0 {
		params.Set("start", client.Seconds(all[5].T))
		params.Set("end", client.Seconds(all[14].T))
		left = append(append(left, all[:5]...), all[15:]...)
	}
	v.retry(ctx, func(ctx context.Context, c *client.Client) error { return c.Delete(ctx, params) })
	if left == nil {
		delete(v.want, x.key())
	} else {
		v.want[x.key()] = left
	}
}

// reset deletes all of the churner's series. The load must be paused.
func (v *churner) reset(ctx context.Context) {
	v.eraseAll(ctx, churnMetric)
	v.live, v.want = nil, client.Data{}
}

// eraseAll deletes all series that match selector.
func (v *churner) eraseAll(ctx context.Context, selector string) {
	v.retry(ctx, func(ctx context.Context, c *client.Client) error {
		return c.Delete(ctx, url.Values{"match[]": {selector}})
	})
}

// split separates the churner's series from all others.
func split(data client.Data) (mine, rest client.Data) {
	mine, rest = client.Data{}, client.Data{}
	for key, samples := range data {
		if strings.HasPrefix(key, fmt.Sprintf("{__name__=%q", churnMetric)) {
			mine[key] = samples
		} else {
			rest[key] = samples
		}
	}
	return mine, rest
}
