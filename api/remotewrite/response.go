// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/fsm"
)

const (
	headerIndex  = "X-Deucalion-Index"
	headerNode   = "X-Deucalion-Node"
	protobufType = "application/x-protobuf"
)

// responder writes a response in the format of one protocol. o holds the counts of written samples.
type responder func(w http.ResponseWriter, code int, text string, o fsm.Outcome)

// textResponder returns the responder for remote write. Version 2 requires the written counts in
// every response. Without them, a sender cannot distinguish a version 2 receiver that wrote nothing
// from a version 1 receiver that wrote everything. Version 1 gets them with a 400, because
// Prometheus would otherwise count all samples of the request as failed.
//
// Denied samples count as written, because Prometheus takes a success without any written sample for
// a receiver that lacks version 2.
func textResponder(v2 bool) responder {
	return func(w http.ResponseWriter, code int, text string, o fsm.Outcome) {
		if v2 || code == http.StatusBadRequest {
			w.Header().Set("X-Prometheus-Remote-Write-Samples-Written", strconv.Itoa(o.Floats+o.Denied.Floats))
			w.Header().Set("X-Prometheus-Remote-Write-Histograms-Written", strconv.Itoa(o.Histograms+o.Denied.Histograms))
			w.Header().Set("X-Prometheus-Remote-Write-Exemplars-Written", strconv.Itoa(o.Exemplars+o.Denied.Exemplars))
		}
		if code == http.StatusNoContent {
			w.WriteHeader(code)
			return
		}
		http.Error(w, text, code)
	}
}

// fail responds to a request that is not known to be committed. It uses code unless err implies a
// more specific status. The sender must retry after a 503. This is safe even if the request was
// committed, because writing the same samples again has no effect.
func (h *Handler) fail(w http.ResponseWriter, r *http.Request, respond responder, code int, err error) {
	var tooLarge *http.MaxBytesError
	switch {
	case errors.Is(err, ErrBusy), errors.Is(err, quarantine.ErrQuarantined):
		code = http.StatusServiceUnavailable
	case errors.Is(err, ErrTooLarge), errors.Is(err, cluster.ErrTooLarge), errors.As(err, &tooLarge):
		code = http.StatusRequestEntityTooLarge
	case errors.Is(err, errIncomplete): // Senders do not retry after a 400 or 408.
		code = http.StatusServiceUnavailable
	case errors.Is(err, cluster.ErrBadEntry): // A retry would fail again.
		code = http.StatusBadRequest
	}
	if code == http.StatusServiceUnavailable {
		h.metrics.unavailable.Inc()
		h.cfg.Logger.Debug("Request not committed", "err", err)
		w.Header().Set("Retry-After", "1")
	} else {
		h.metrics.malformed.Inc()
		h.log.request(r, code, err)
	}
	respond(w, code, err.Error(), fsm.Outcome{})
}

var (
	// ErrMalformed indicates that the body is not a valid protobuf message of the declared type.
	// The whole request is rejected with 400, because a retry would fail again.
	ErrMalformed = errors.New("malformed protobuf")
	// ErrTooLarge indicates that the compressed or decompressed body exceeds the size limit. The
	// request is rejected with 413.
	ErrTooLarge = errors.New("request body too large")
	// ErrBusy indicates that the requests in flight already use all the memory available to them.
	// The request is rejected with 503.
	ErrBusy = errors.New("too many bytes of remote write in flight")

	errClockSkew = fmt.Errorf("%w, and a sample is too far in the future according to one of the clocks: "+
		"nothing was written; retry later or on another node", cluster.ErrClockOff)

	errIncomplete = errors.New("the request body did not arrive completely")
	errSymbols    = errors.New("symbol references")
)
