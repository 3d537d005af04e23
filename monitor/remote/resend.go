// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"bytes"
	"cmp"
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
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Most receivers refuse single samples, and store the others. With Remote-Write 1.0, Prometheus
// rolls back the whole request for any refused sample. It does not with 2.0, so the request is
// resent in that form. If the endpoint lacks 2.0, a request with repeats is split (split.go).

const (
	// resendPause precedes the second try of a resend. The first follows the original request at once,
	// so a rate limit might reject it every time.
	resendPause = time.Second
	// resendPatience is how long the queue retries while all resends fail. An endpoint may respond to a
	// protocol that it does not know with a status that calls for a retry.
	resendPatience = 20 * time.Second
)

var errCannotResend = errors.New("other samples of the request may be lost too, because the endpoint does not accept remote write 2.0")

// resender sends the requests of one queue, and keeps a refused sample from taking the rest of its
// request with it. The zero value is ready to use. Safe for concurrent use.
type resender struct {
	supported atomic.Bool // Whether the endpoint has confirmed a resend.
	// refusing is set while the endpoint refuses samples of each resend. The 1.0 request is then
	// omitted, because it would halve the throughput.
	refusing     atomic.Bool
	firstFailure atomic.Pointer[time.Time]
	lastLoss     atomic.Pointer[time.Time] // When an endpoint without 2.0 last refused an old sample.
	splitter     splitter
}

// store is like the Store method of e's client.
func (r *resender) store(ctx context.Context, e *endpoint, req []byte, attempt int) (stats remote.WriteResponseStats, err error) {
	client := e.client.Load()
	if !r.refusing.Load() {
		stats, err = client.Store(ctx, req, attempt)
		if e.config.ProtobufMessage != remoteapi.WriteV1MessageType || !mayBeRolledBack(stats, err) {
			return stats, err
		}
	}
	rejection := err
	decoded, err := remote.DecodeWriteRequest(bytes.NewReader(req))
	if err != nil {
		return stats, cmp.Or(rejection, err)
	}
	stats, err = r.storeAsV2(ctx, client, decoded.Timeseries)
	r.refusing.Store(stats.Confirmed && err != nil)
	switch {
	case !errors.Is(err, errCannotResend):
		return stats, err
	case rejection == nil: // The endpoint has stopped accepting 2.0.
		return r.store(ctx, e, req, attempt)
	case bodyOf(rejection) == "": // See probedRejections.add.
		return stats, rejection
	case oldSample.MatchString(bodyOf(rejection)):
		r.lastLoss.Store(new(time.Now()))
	}
	if mayRepeat(ctx) && refusesOnlyRepeats(rejection) {
		return r.splitter.split(ctx, client, decoded.Timeseries, rejection)
	}
	return stats, lostRequest(rejection)
}

// lostRequest marks a rejection that has also cost acceptable samples.
func lostRequest(rejection error) error {
	return fmt.Errorf("%s; %w", strings.TrimSpace(rejection.Error()), errCannotResend)
}

// storeAsV2 sends the series of a 1.0 request as 2.0. It returns errCannotResend unless the endpoint
// confirms the request, or a retry may succeed.
func (r *resender) storeAsV2(ctx context.Context, v1 *remote.Client, series []prompb.TimeSeries) (remote.WriteResponseStats, error) {
	converted, exemplars, err := convertToV2(series)
	if err != nil {
		return remote.WriteResponseStats{}, errors.Join(errCannotResend, err)
	}
	client, httpClient := *v1, *v1.Client
	httpClient.Transport = v2Transport{httpClient.Transport}
	client.Client = &httpClient
	stats, err := client.Store(ctx, converted, 0)
	if isRecoverable(err) && r.mayRetry() {
		timeutil.Sleep(ctx, resendPause)
		stats, err = client.Store(ctx, converted, 1)
		if isRecoverable(err) {
			return remote.WriteResponseStats{}, err
		}
	}
	// Prometheus 2 takes a 2.0 request for an empty one, so only the counts show a success.
	if !stats.Confirmed || err != nil && !rejectsSamples(statusOf(err)) {
		return remote.WriteResponseStats{}, errCannotResend
	}
	r.supported.Store(true)
	if len(exemplars) > 0 {
		written, _ := storeV1(ctx, v1, exemplars) // The queue counts the exemplars that are not written.
		stats = stats.Add(written)
	}
	return stats, err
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

// convertToV2 returns a compressed 2.0 request for the series of a queue's 1.0 request. It leaves out
// the exemplars whose sample is in another request, because Prometheus accepts them only with 1.0.
func convertToV2(series []prompb.TimeSeries) (req []byte, leftOut []prompb.TimeSeries, _ error) {
	var out []writev2.TimeSeries
	var b labels.ScratchBuilder
	symbols, latest := writev2.NewSymbolTable(), map[string]int{}
	for _, from := range series {
		ls := from.ToLabels(&b, nil)
		key := string(ls.Bytes(nil))
		if len(from.Samples)+len(from.Histograms) > 0 {
			latest[key] = len(out)
			out = append(out, writev2.TimeSeries{LabelsRefs: symbols.SymbolizeLabels(ls, nil)})
		}
		n, hasSample := latest[key]
		if !hasSample {
			leftOut = append(leftOut, from)
			continue
		}
		to := &out[n]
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
	return snappy.Encode(nil, encoded), leftOut, err
}
