// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"bytes"
	"context"
	"net/http"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
)

// The sender pushes fleet_pushed_total, and fleet_pushed_alarm, which is 1 during fleet.pushedAlarm.
// Its timeout and backoff are the defaults of Prometheus.
const (
	senderInstance = "sender"
	pushTimeout    = 30 * time.Second
	minPushBackoff = 30 * time.Millisecond
	maxPushBackoff = 5 * time.Second
)

// push takes a sample in each interval until ctx is canceled. Samples wait in a queue while the
// cluster rejects them. The requests go to the ready nodes in turn, as behind a load balancer.
func (f *fleet) push(ctx context.Context) {
	oldest, backoff := time.Now().Truncate(scrapeInterval), minPushBackoff
	for turn := 0; ctx.Err() == nil; turn++ {
		var queue []time.Time
		for at := oldest; !at.After(time.Now()); at = at.Add(scrapeInterval) {
			queue = append(queue, at)
		}
		status := f.send(ctx, turn, queue)
		if status >= http.StatusInternalServerError {
			pause(ctx, backoff)
			backoff = min(2*backoff, maxPushBackoff)
			continue
		}
		f.mu.Lock()
		for _, at := range queue {
			f.pushes = append(f.pushes, fleetPush{at, status})
		}
		f.mu.Unlock()
		oldest, backoff = queue[len(queue)-1].Add(scrapeInterval), minPushBackoff
		pause(ctx, time.Until(oldest))
	}
}

// fleetPush is the final response to one sample of the sender.
type fleetPush struct {
	at     time.Time
	status int
}

// send offers the queue to the next ready node, and returns the status of the response.
func (f *fleet) send(ctx context.Context, turn int, queue []time.Time) int {
	ctx, cancel := context.WithTimeout(ctx, pushTimeout)
	defer cancel()
	status := http.StatusServiceUnavailable
	for i := range f.w.machines {
		err := f.w.machines[(turn+i)%len(f.w.machines)].use(func(p *process) error {
			if err := p.cluster.Ready(); err != nil {
				return err
			}
			header := http.Header{"Content-Type": {"application/x-protobuf"}, "Content-Encoding": {"snappy"}}
			status = p.call(ctx, http.MethodPost, "/api/v1/write", header, bytes.NewReader(f.encodePush(queue))).Code
			return nil
		})
		if err == nil {
			break
		}
	}
	return status
}

func (f *fleet) encodePush(queue []time.Time) []byte {
	newSeries := func(name string) prompb.TimeSeries {
		return prompb.TimeSeries{Labels: []prompb.Label{
			{Name: "__name__", Value: name}, {Name: "fleet", Value: "pushed"}, {Name: "instance", Value: senderInstance},
		}}
	}
	counter, alarm := newSeries("fleet_pushed_total"), newSeries("fleet_pushed_alarm")
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, at := range queue {
		counter.Samples = append(counter.Samples, prompb.Sample{Timestamp: at.UnixMilli(), Value: float64(at.Unix())})
		level := prompb.Sample{Timestamp: at.UnixMilli()}
		if f.pushedAlarm.contains(at) {
			level.Value = 1
		}
		alarm.Samples = append(alarm.Samples, level)
	}
	body, err := (&prompb.WriteRequest{Timeseries: []prompb.TimeSeries{counter, alarm}}).Marshal()
	assert.NoError(f.w, err)
	return snappy.Encode(nil, body)
}
