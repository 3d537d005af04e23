// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// backlogAge is the age of the first sample that a late sender replays.
	backlogAge = 90 * time.Minute
	// backlogSpeed is the number of old samples that it replays for each current one.
	backlogSpeed = 4
)

// Fleet is a load of independent senders, such as agents. Unlike those of Run, they write at a fixed
// interval, each over its own connection. Their writes are spread evenly over the interval.
type Fleet struct {
	Senders  int
	Series   int // Per sender.
	Late     int // The number of senders that also replay a backlog, which needs an out-of-order window.
	Interval time.Duration
}

// Run sends the load for warmUp plus duration, and reports on the writes that were due after warmUp.
// Each sender uses one of the URLs. If ctx is canceled, Run returns early.
func (f Fleet) Run(ctx context.Context, urls []string, warmUp, duration time.Duration) *Report {
	start := time.Now()
	tallies := make([]tally, f.Senders)
	var senders sync.WaitGroup
	for i := range tallies {
		tallies[i].errors = map[string]int{}
		senders.Go(func() {
			s := f.newSender(i, urls[i%len(urls)], start)
			defer s.http.CloseIdleConnections()
			s.runUntil(ctx, start.Add(warmUp), &tally{errors: map[string]int{}})
			s.runUntil(ctx, start.Add(warmUp+duration), &tallies[i])
		})
	}
	senders.Wait()
	return newReport(tallies, duration)
}

// fleetSender is one sender of a Fleet.
type fleetSender struct {
	load
	payloads []*payload
	rng      *rand.Rand
	due      time.Time // The time of the next round.
	backlog  time.Time // The timestamp of the next old samples, or zero if the sender has none.
}

func (f Fleet) newSender(i int, url string, start time.Time) *fleetSender {
	s := &fleetSender{
		rng: rand.New(rand.NewPCG(1, uint64(i))),
		due: start.Add(f.Interval * time.Duration(i) / time.Duration(f.Senders)),
	}
	s.Options = Defaults()
	s.URLs, s.Interval = []string{url}, f.Interval
	s.http = &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{}}
	if i < f.Late {
		s.backlog = s.due.Add(-backlogAge)
	}
	all := make([]*series, f.Series)
	for j := range all {
		all[j] = newSeries(j, s.Labels-1, j%2 == 0)
		all[j].labels = slices.Insert(all[j].labels, 2, [2]string{"instance", fmt.Sprint("host-", i)})
	}
	for batch := range slices.Chunk(all, s.Batch) {
		s.payloads = append(s.payloads, newPayloadV1(batch))
	}
	return s
}

// runUntil sends the rounds that are due before end.
func (s *fleetSender) runUntil(ctx context.Context, end time.Time, sum *tally) {
	for ; s.due.Before(end); s.due = s.due.Add(s.Interval) {
		if sleep(ctx, time.Until(s.due)) != nil {
			return
		}
		s.sendRound(ctx, s.due, sum)
		for i := 0; i < backlogSpeed && !s.backlog.IsZero(); i++ {
			s.sendRound(ctx, s.backlog, sum)
			s.backlog = s.backlog.Add(s.Interval)
		}
	}
}

func (s *fleetSender) sendRound(ctx context.Context, at time.Time, sum *tally) {
	for _, p := range s.payloads {
		s.deliver(ctx, sum, p.fill(at.UnixMilli(), s.rng), len(p.series), 0)
	}
}
