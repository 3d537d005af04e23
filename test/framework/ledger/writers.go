// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ledger

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// Load configures StartWriters.
type Load struct {
	Targets  []*client.Client // each attempt goes to a random target
	Balancer string           // URL of the targets that are a load balancer, or "" if there is none
	Writers  int              // number of concurrent writers, each with its own series
	Series   int              // series per writer; every fifth is a histogram unless Floats is set
	Floats   bool
	Samples  int           // samples per series in one request
	Interval time.Duration // time between a writer's requests; 0 means no delay
	Late     time.Duration // maximum age of out-of-order samples; 0 means current and in order
	Extras   bool          // adds an exemplar and metadata to each request; requires in-order samples
	Acked    func()        // called after each acknowledgment if not nil; must not block
	Seed     uint64        // seeds the choice of targets
}

// attempts is how often a writer sends a request before it abandons it with an unknown outcome.
const attempts = 60

// attemptTimeout is how long a writer waits for a response before it retries.
const attemptTimeout = 2 * time.Second

// Writers is a running load.
type Writers struct {
	ledger *Ledger
	load   Load
	stop   context.CancelFunc
	gate   sync.RWMutex // read-locked by each request, write-locked by Pause and Finish
	paused atomic.Bool
	done   sync.WaitGroup
}

// StartWriters starts a load that runs until Stop.
func (l *Ledger) StartWriters(load Load) *Writers {
	ctx, cancel := context.WithCancel(context.Background())
	w := &Writers{ledger: l, load: load, stop: cancel}
	for i := range load.Writers {
		var mine []*series
		for j := range load.Series {
			mine = append(mine, l.add(j%5 == 4 && !load.Floats))
		}
		rng := rand.New(rand.NewPCG(load.Seed, uint64(i)))
		w.done.Go(func() { w.write(ctx, mine, rng) })
	}
	return w
}

// Stop stops the load and waits for the writers. Attempts in flight are canceled, so their outcome
// is unknown. It is safe to call while paused, for example when a test fails.
func (w *Writers) Stop() {
	w.stop()
	w.Resume()
	w.done.Wait()
}

// Finish waits for the requests in flight to complete and then stops the load.
func (w *Writers) Finish() {
	w.gate.Lock()
	w.stop()
	w.gate.Unlock()
	w.done.Wait()
}

// Pause waits until no request is in flight and blocks the writers until Resume.
func (w *Writers) Pause() {
	w.gate.Lock()
	w.paused.Store(true)
}

// Resume unblocks the writers after Pause. It does nothing if they are not paused.
func (w *Writers) Resume() {
	if w.paused.Swap(false) {
		w.ledger.resumed()
		w.gate.Unlock()
	}
}

func (w *Writers) write(ctx context.Context, mine []*series, rng *rand.Rand) {
	ticker := time.NewTicker(max(w.load.Interval, time.Nanosecond))
	defer ticker.Stop()
	times := w.inOrder()
	if w.load.Late > 0 {
		times = w.outOfOrder(rng)
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		w.request(ctx, mine, times, rng)
	}
}

// request records and sends one request.
func (w *Writers) request(ctx context.Context, mine []*series, times func() []int64, rng *rand.Rand) {
	w.gate.RLock()
	defer w.gate.RUnlock()
	if ctx.Err() != nil {
		return
	}
	b, err := w.ledger.next(mine, times(), w.load.Extras)
	if err != nil {
		w.ledger.count("encode", err.Error())
		return
	}
	w.send(ctx, b, rng)
}

// inOrder returns a function that generates strictly increasing timestamps for successive requests.
// They stay close to the wall clock, because the samples of a writer that lags far behind the
// others would be rejected as too old.
func (w *Writers) inOrder() func() []int64 {
	next := int64(0)
	return func() []int64 {
		next = max(next, time.Now().UnixMilli())
		out := make([]int64, w.load.Samples)
		for i := range out {
			out[i] = next
			next++
		}
		return out
	}
}

// outOfOrder returns a function that generates unique random timestamps up to Load.Late in the
// past.
func (w *Writers) outOfOrder(rng *rand.Rand) func() []int64 {
	used := map[int64]bool{}
	return func() []int64 {
		now := time.Now().UnixMilli()
		var out []int64
		for len(out) < w.load.Samples {
			if t := now - rng.Int64N(w.load.Late.Milliseconds()); !used[t] {
				used[t] = true
				out = append(out, t)
			}
		}
		slices.Sort(out) // Real senders order the samples of a series within a request.
		return out
	}
}

// send retries until the batch is acknowledged or the attempts are used up. A retry sends the same
// samples to a random target, which the admission rules must make harmless.
func (w *Writers) send(ctx context.Context, b *batch, rng *rand.Rand) {
	for range attempts {
		target := w.load.Targets[rng.IntN(len(w.load.Targets))]
		start := time.Now()
		acked, wait := w.attempt(ctx, target, b)
		if acked {
			w.ledger.acknowledge(b, start)
			if w.load.Acked != nil {
				w.load.Acked()
			}
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
	}
	w.ledger.count("abandoned", "")
}

func (w *Writers) attempt(ctx context.Context, target *client.Client, b *batch) (acked bool, wait time.Duration) {
	const retry = 50 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	resp, err := target.WriteBody(ctx, b.body)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		w.ledger.count("timeout", "")
		return false, retry
	case err != nil:
		w.ledger.count("connection", "")
		return false, retry
	case resp.Status/100 == 2:
		w.ledger.count(fmt.Sprint(resp.Status), "")
		return true, 0
	case w.retryable(target, resp.Status):
		w.ledger.count(fmt.Sprint(resp.Status), "")
		return false, retry
	default:
		w.ledger.count(fmt.Sprint(resp.Status), fmt.Sprintf("%s: %v", target.URL, resp.Err()))
		return false, retry
	}
}

// retryable reports whether a status is 503, or is a 502 or 504 from the load balancer. The load
// balancer returns those when a node dies during a request; a node never returns them itself.
func (w *Writers) retryable(target *client.Client, status int) bool {
	switch status {
	case http.StatusServiceUnavailable:
		return true
	case http.StatusBadGateway, http.StatusGatewayTimeout:
		return w.load.Balancer != "" && target.URL == w.load.Balancer
	}
	return false
}

// WriteOne passes a request with one sample in a new series to send, for callers with their own
// retry policy. The sample counts as acknowledged if send returns nil.
func (l *Ledger) WriteOne(send func(body []byte) error) error {
	start := time.Now()
	b, err := l.next([]*series{l.add(false)}, []int64{start.UnixMilli()}, false)
	if err != nil {
		return err
	}
	if err := send(b.body); err != nil {
		return err
	}
	l.acknowledge(b, start)
	return nil
}
