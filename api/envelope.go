// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"encoding/json"
	"errors"
	"net/http"

	jsoniter "github.com/json-iterator/go"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/query/admission"
)

// errorTypes are those of Prometheus's API by status code. The types conflict and forbidden are ours.
var errorTypes = map[int]string{
	http.StatusBadRequest:            "bad_data",
	http.StatusRequestEntityTooLarge: "bad_data",
	http.StatusForbidden:             "forbidden",
	http.StatusNotFound:              "not_found",
	http.StatusConflict:              "conflict",
	http.StatusUnprocessableEntity:   "execution",
	http.StatusInternalServerError:   "internal",
	http.StatusServiceUnavailable:    "unavailable",
	http.StatusGatewayTimeout:        "timeout",
}

// failure is an error that says how it is answered.
type failure struct {
	error
	code  int    // of HTTP
	typ   string // "": that of errorTypes
	retry string // Retry-After in seconds; "": a retry does not help
}

// Unwrap lets errors.Is through.
func (f failure) Unwrap() error { return f.error }

func badData(err error) error { return failure{error: err, code: http.StatusBadRequest} }

// failureOf tells how err is answered. An error that does not say so is of a cluster that cannot do it now.
func failureOf(err error) failure {
	var f failure
	var refused *admission.Error
	switch {
	case errors.As(err, &f):
		return f
	case errors.As(err, &refused):
		return failure{error: err, code: refused.Status()}
	case errors.Is(err, cluster.ErrLevel): // only an upgrade helps
		return failure{error: err, code: http.StatusServiceUnavailable}
	}
	return failure{error: err, code: http.StatusServiceUnavailable, retry: "1"}
}

// envelope is what every answer of /api/v1 is wrapped in.
type envelope struct {
	Status    string   `json:"status"`
	Data      any      `json:"data,omitempty"`
	ErrorType string   `json:"errorType,omitempty"`
	Error     string   `json:"error,omitempty"`
	Warnings  []string `json:"warnings,omitempty"`
}

func respond(w http.ResponseWriter, data any, warnings ...string) {
	writeJSON(w, http.StatusOK, envelope{Status: "success", Data: data, Warnings: warnings})
}

func respondError(w http.ResponseWriter, err error) {
	f := failureOf(err)
	if f.retry != "" {
		w.Header().Set("Retry-After", f.retry)
	}
	if f.typ == "" {
		f.typ = errorTypes[f.code]
	}
	writeJSON(w, f.code, envelope{Status: "error", ErrorType: f.typ, Error: err.Error()})
}

func writeJSON(w http.ResponseWriter, code int, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(b) // the client is gone if this fails
}

// sparingCodec is Prometheus's JSON codec, with a buffer for the whole answer from the beginning: one that grows takes three times as much.
type sparingCodec struct{ v1.JSONCodec }

func (c sparingCodec) Encode(resp *v1.Response) ([]byte, error) {
	size := admission.TextBytes(resp.Data)
	if data, ok := resp.Data.(*v1.QueryData); ok {
		size = admission.TextBytes(data.Result)
	}
	if size < 64<<10 {
		return c.JSONCodec.Encode(resp)
	}
	out := jsoniter.NewStream(jsoniter.ConfigCompatibleWithStandardLibrary, nil, int(size))
	out.WriteVal(resp)
	return out.Buffer(), out.Error
}
