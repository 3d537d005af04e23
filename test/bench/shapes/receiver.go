// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shapes

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"google.golang.org/protobuf/encoding/protowire"
)

// Field numbers of Remote-Write 1.0.
const (
	seriesField = 1
	sampleField = 2
)

// Receiver is a Remote-Write 1.0 endpoint that counts samples. To save CPU time, it does not decode
// their labels. The zero value is ready to use. Safe for concurrent use.
type Receiver struct {
	mu      sync.Mutex
	samples map[int64]int // By the second of their timestamp.

	down    atomic.Bool
	latency atomic.Int64
}

// SetDown sets whether all requests fail with status 503.
func (r *Receiver) SetDown(down bool) { r.down.Store(down) }

// SetLatency sets the minimum duration of a successful request.
func (r *Receiver) SetLatency(d time.Duration) { r.latency.Store(int64(d)) }

// ServeHTTP implements http.Handler.
func (r *Receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if r.down.Load() {
		http.Error(w, "the endpoint is down", http.StatusServiceUnavailable)
		return
	}
	respondAt := time.Now().Add(time.Duration(r.latency.Load()))
	if err := r.receive(req.Body); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	time.Sleep(time.Until(respondAt))
}

func (r *Receiver) receive(body io.Reader) error {
	compressed, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	request, err := snappy.Decode(nil, compressed)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.samples == nil {
		r.samples = map[int64]int{}
	}
	return eachMessage(request, seriesField, func(series []byte) error {
		return eachMessage(series, sampleField, func(encoded []byte) error {
			var sample prompb.Sample
			if err := sample.Unmarshal(encoded); err != nil {
				return err
			}
			if !value.IsStaleNaN(sample.Value) {
				r.samples[sample.Timestamp/1000]++
			}
			return nil
		})
	})
}

// Samples returns the number of received samples in [from, to), with a resolution of one second.
// Like a query, it omits stale markers.
func (r *Receiver) Samples(from, to time.Time) (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for second := from.Unix(); second < to.Unix(); second++ {
		n += r.samples[second]
	}
	return n
}

// eachMessage calls f with each value of a field, in a message whose fields are all messages.
func eachMessage(b []byte, field protowire.Number, f func([]byte) error) error {
	for len(b) > 0 {
		number, _, tagSize := protowire.ConsumeTag(b)
		if tagSize < 0 {
			return protowire.ParseError(tagSize)
		}
		message, size := protowire.ConsumeBytes(b[tagSize:])
		if size < 0 {
			return protowire.ParseError(size)
		}
		b = b[tagSize+size:]
		if number != field {
			continue
		}
		if err := f(message); err != nil {
			return err
		}
	}
	return nil
}
