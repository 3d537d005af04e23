// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"
)

// futureSlack is how far timestamps may run ahead of the clock before the load stops, because
// servers reject samples from the future.
const futureSlack = 5 * time.Minute

// Run sends the load described by o and returns a report. If ctx is canceled, it returns early with
// a report on the requests so far.
func Run(ctx context.Context, o Options) (*Report, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	l := &load{
		Options: o,
		http: &http.Client{
			Timeout:   30 * time.Second,
			Transport: &http.Transport{MaxIdleConnsPerHost: o.Senders, MaxConnsPerHost: o.Senders},
		},
		jobs: make(chan *job, (o.Series+o.Batch-1)/o.Batch),
	}
	defer l.http.CloseIdleConnections()
	l.build()
	return l.run(ctx), nil
}

// job is a request that is sent once per round, with new values and timestamps. A job is either in
// the load's channel or owned by one sender, so each series is written in order and no series gets
// ahead of the others.
type job struct {
	payload *payload
	rng     *rand.Rand
	round   int
}

type load struct {
	Options
	http *http.Client
	jobs chan *job
	left sync.WaitGroup // Counts the jobs that have rounds left.
	pace pacer
}

func (l *load) build() {
	for from := 0; from < l.Series; from += l.Batch {
		if l.Shards > 0 && from/l.Batch%l.Shards != l.Shard {
			continue
		}
		var ss []*series
		for i := from; i < min(from+l.Batch, l.Series); i++ {
			s := newSeries(i, l.Labels, i%2 == 0)
			s.random = l.Random
			ss = append(ss, s)
		}
		j := &job{rng: rand.New(rand.NewPCG(l.Seed, uint64(from)))}
		if l.Protocol == 1 {
			j.payload = newPayloadV1(ss)
		} else {
			j.payload = newPayloadV2(ss)
		}
		l.jobs <- j
	}
}

func (l *load) run(ctx context.Context) *Report {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if l.Duration > 0 {
		ctx, cancel = context.WithTimeout(ctx, l.Duration)
		defer cancel()
	}
	l.left.Add(len(l.jobs))
	var senders sync.WaitGroup
	tallies := make([]tally, l.Senders)
	start := time.Now()
	l.pace = pacer{start: start, rate: l.Rate}
	for i := range tallies {
		tallies[i].errors = map[string]int{}
		senders.Go(func() { l.send(ctx, &tallies[i], i) })
	}
	finished := make(chan struct{})
	go func() { l.left.Wait(); cancel(); close(finished) }()
	senders.Wait()
	report := newReport(tallies, time.Since(start))
	for len(l.jobs) > 0 { // Drain the jobs that were unfinished at the deadline.
		<-l.jobs
		l.left.Done()
	}
	<-finished
	return report
}

// send is the loop of one sender. It takes the job that has waited longest, delivers it, and
// requeues it.
func (l *load) send(ctx context.Context, sum *tally, n int) {
	for {
		var j *job
		select {
		case <-ctx.Done():
			return
		case j = <-l.jobs:
		}
		at := l.Start.Add(time.Duration(j.round) * l.Interval)
		if at.After(time.Now().Add(futureSlack)) {
			sum.errors["end: timestamps have reached the present"]++
			l.left.Done()
			continue
		}
		body := j.payload.fill(at.UnixMilli(), j.rng)
		l.deliver(ctx, sum, body, len(j.payload.series), n+j.round)
		if j.round++; l.Rounds > 0 && j.round >= l.Rounds {
			l.left.Done()
			continue
		}
		l.jobs <- j
	}
}

// deliver sends body until it is acknowledged or rejected with a 4xx status. Each retry goes to the
// next URL.
func (l *load) deliver(ctx context.Context, sum *tally, body []byte, samples, turn int) {
	if l.pace.wait(ctx, samples) != nil {
		return
	}
	for ; ; turn++ {
		start := time.Now()
		status, err := l.post(ctx, l.URLs[turn%len(l.URLs)], body)
		switch {
		case err != nil && ctx.Err() != nil:
			return
		case err == nil && status/100 == 2:
			sum.add(samples, len(body), time.Since(start))
			return
		case err == nil && status/100 == 4:
			sum.errors[fmt.Sprintf("rejected with status %d", status)]++
			return
		case err == nil:
			sum.errors[fmt.Sprintf("retried after status %d", status)]++
		default:
			sum.errors["retried after connection error"]++
		}
		if sleep(ctx, 50*time.Millisecond) != nil {
			return
		}
	}
}
