// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/snappy"
	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/prometheus/model/labels"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/cluster"
)

// Requests repeat samples after a failover or a reload, and after a client has retried a write. Most
// receivers reject those samples and store the others. Prometheus stores nothing of such a request
// with Remote-Write 1.0, but does with 2.0, so the request is resent in that form.
//
// deucalion_remote_storage_repeats_refused_total counts the samples that are rejected while a new
// queue sends the backlog of its predecessor. A lost request counts as dropped instead, including
// its repeated samples.

const (
	// resendPause precedes the second try of a resend. The first follows the original request at once,
	// so a rate limit might reject it every time.
	resendPause = time.Second
	// resendPatience is how long the queue retries while all resends fail. An endpoint may respond to a
	// protocol that it does not know with a status that calls for a retry.
	resendPatience = 20 * time.Second
)

var errCannotResend = errors.New("the whole request is lost; give the endpoint an out-of-order window, or let it accept remote write 2.0")

// isBareOrderingError reports whether err is the response of Prometheus's 1.0 receiver to an old
// sample. Receivers that store the rest of the request name the series.
func isBareOrderingError(err error) bool {
	switch bodyOf(err) {
	case storage.ErrOutOfOrderSample.Error(), storage.ErrOutOfBounds.Error(), storage.ErrTooOldSample.Error():
		return statusOf(err) == http.StatusBadRequest
	}
	return false
}

// resender resends requests to one endpoint. The zero value is ready to use. Safe for concurrent use.
type resender struct {
	supported    atomic.Bool // Whether the endpoint has confirmed a resend.
	firstFailure atomic.Pointer[time.Time]
	lastLoss     atomic.Pointer[time.Time] // When a resend last showed that the endpoint lacks 2.0.
}

// resend sends a 1.0 request that has failed with rejection as 2.0, and returns the result that
// replaces rejection.
func (r *resender) resend(ctx context.Context, v1 *remote.Client, req []byte, rejection error) (remote.WriteResponseStats, error) {
	converted, err := convertToV2(req)
	if err != nil {
		return remote.WriteResponseStats{}, errors.Join(rejection, errCannotResend, err)
	}
	client, httpClient := *v1, *v1.Client
	httpClient.Transport = v2Transport{httpClient.Transport}
	client.Client = &httpClient
	stats, err := client.Store(ctx, converted, 0)
	if isRecoverable(err) && r.mayRetry() {
		cluster.Sleep(ctx, resendPause)
		stats, err = client.Store(ctx, converted, 1)
		if isRecoverable(err) {
			return stats, err
		}
	}
	// Prometheus 2 takes a 2.0 request for an empty one, so only the counts show a success.
	if stats.Confirmed && (err == nil || rejectsSamples(statusOf(err))) {
		r.supported.Store(true)
		return stats, err
	}
	r.lastLoss.Store(new(time.Now()))
	return remote.WriteResponseStats{}, fmt.Errorf("%s; %w", strings.TrimSpace(rejection.Error()), errCannotResend)
}

// lostRequestWithin reports whether the endpoint has recently lost a whole request to an old sample.
func (r *resender) lostRequestWithin(d time.Duration) bool {
	last := r.lastLoss.Load()
	return last != nil && time.Since(*last) < d
}

// mayRetry records a recoverable failure of a resend, and reports whether a retry may succeed.
func (r *resender) mayRetry() bool {
	now := time.Now()
	r.firstFailure.CompareAndSwap(nil, &now)
	return r.supported.Load() || now.Sub(*r.firstFailure.Load()) < resendPatience
}

// v2Transport declares the requests of a 1.0 client as 2.0.
type v2Transport struct{ next http.RoundTripper }

func (t v2Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Content-Type", "application/x-protobuf;proto="+string(remoteapi.WriteV2MessageType))
	r.Header.Set(remote.RemoteWriteVersionHeader, remote.RemoteWriteVersion20HeaderValue)
	return t.next.RoundTrip(r)
}

// convertToV2 converts a compressed request of a queue from Remote-Write 1.0 to 2.0.
func convertToV2(req []byte) ([]byte, error) {
	in, err := remote.DecodeWriteRequest(bytes.NewReader(req))
	if err != nil {
		return nil, err
	}
	var out []writev2.TimeSeries
	var b labels.ScratchBuilder
	symbols, latest := writev2.NewSymbolTable(), map[string]int{}
	for _, from := range in.Timeseries {
		ls := from.ToLabels(&b, nil)
		key := string(ls.Bytes(nil))
		// With 2.0, Prometheus rejects exemplars that come without a sample.
		_, seen := latest[key]
		if !seen || len(from.Samples)+len(from.Histograms) > 0 {
			latest[key] = len(out)
			out = append(out, writev2.TimeSeries{LabelsRefs: symbols.SymbolizeLabels(ls, nil)})
		}
		to := &out[latest[key]]
		for _, x := range from.Samples {
			to.Samples = append(to.Samples, writev2.Sample{Value: x.Value, Timestamp: x.Timestamp})
		}
		for _, x := range from.Histograms {
			if x.IsFloatHistogram() {
				to.Histograms = append(to.Histograms, writev2.FromFloatHistogram(0, x.Timestamp, x.ToFloatHistogram()))
			} else {
				to.Histograms = append(to.Histograms, writev2.FromIntHistogram(0, x.Timestamp, x.ToIntHistogram()))
			}
		}
		for _, x := range from.Exemplars {
			refs := symbols.SymbolizeLabels(x.ToExemplar(&b, nil).Labels, nil)
			to.Exemplars = append(to.Exemplars, writev2.Exemplar{LabelsRefs: refs, Value: x.Value, Timestamp: x.Timestamp})
		}
	}
	encoded, err := (&writev2.Request{Symbols: symbols.Symbols(), Timeseries: out}).Marshal()
	return snappy.Encode(nil, encoded), err
}
