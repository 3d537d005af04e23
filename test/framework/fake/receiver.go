// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fake

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/prompb"
)

// Receiver is an endpoint for remote write 1.0 that records the newest float sample of each metric.
type Receiver struct {
	*httptest.Server

	mu     sync.Mutex
	newest map[string]int64 // Timestamps by metric name.
}

// NewReceiver starts a Receiver.
func NewReceiver() *Receiver {
	r := &Receiver{newest: map[string]int64{}}
	r.Server = httptest.NewServer(http.HandlerFunc(r.receive))
	return r
}

func (r *Receiver) receive(w http.ResponseWriter, req *http.Request) {
	var write prompb.WriteRequest
	body, err := io.ReadAll(req.Body)
	if err == nil {
		body, err = snappy.Decode(nil, body)
	}
	if err == nil {
		err = write.Unmarshal(body)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, series := range write.Timeseries {
		for _, l := range series.Labels {
			if l.Name == model.MetricNameLabel && len(series.Samples) > 0 {
				r.newest[l.Value] = max(r.newest[l.Value], series.Samples[len(series.Samples)-1].Timestamp)
			}
		}
	}
}

// CheckReceived returns an error unless a sample of the metric with a timestamp after a time has
// been received.
func (r *Receiver) CheckReceived(metric string, after time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.newest[metric] <= after.UnixMilli() {
		return fmt.Errorf("the remote-write endpoint has no sample of %s from the last %s", metric, time.Since(after).Round(time.Second))
	}
	return nil
}
