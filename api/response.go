// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// errorTypes maps HTTP status codes to the errorType values of Prometheus's API. The types
// "conflict" and "forbidden" exist only in Deucalion.
var errorTypes = map[int]string{
	http.StatusBadRequest:            "bad_data",
	http.StatusRequestEntityTooLarge: "bad_data",
	http.StatusForbidden:             "forbidden",
	http.StatusNotFound:              "not_found",
	http.StatusConflict:              "conflict",
	http.StatusUnprocessableEntity:   "execution",
	http.StatusInternalServerError:   "internal",
	http.StatusNotImplemented:        "unavailable",
	http.StatusServiceUnavailable:    "unavailable",
	http.StatusGatewayTimeout:        "timeout",
}

// apiError is an error together with the HTTP response to send for it.
type apiError struct {
	error
	code       int    // HTTP status code
	typ        string // errorType; if empty, it is looked up in errorTypes
	retryAfter string // Retry-After in seconds; empty if a retry would not help
}

// Unwrap returns the underlying error.
func (f apiError) Unwrap() error { return f.error }

func badData(err error) error { return apiError{error: err, code: http.StatusBadRequest} }

// toAPIError determines the response for err. Unclassified errors are assumed to mean that the
// cluster is temporarily unavailable.
func toAPIError(err error) apiError {
	var f apiError
	var admissionErr *readbudget.Error
	switch {
	case errors.As(err, &f):
		return f
	case errors.As(err, &admissionErr):
		return apiError{error: err, code: admissionErr.Status()}
	}
	return apiError{error: err, code: http.StatusServiceUnavailable, retryAfter: "1"}
}

// envelope is the JSON wrapper of every /api/v1 response.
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
	f := toAPIError(err)
	if f.retryAfter != "" {
		w.Header().Set("Retry-After", f.retryAfter)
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
	_, _ = w.Write(b) // This fails only if the client has disconnected.
}

// preallocatingCodec is Prometheus's JSON codec with a buffer that is allocated up front for the
// whole response. A growing buffer would use three times as much memory.
type preallocatingCodec struct{ v1.JSONCodec }

func (c preallocatingCodec) Encode(resp *v1.Response) ([]byte, error) {
	// Prometheus lists annotations in random order. Sorting makes equal answers equal byte for byte.
	slices.Sort(resp.Warnings)
	slices.Sort(resp.Infos)
	if all, ok := resp.Data.([]string); ok && len(all) > 0 {
		return encodeStrings(*resp, all)
	}
	if all, ok := resp.Data.([]labels.Labels); ok && len(all) > 0 {
		return encodeLabelSets(*resp, all)
	}
	// This is the tree of /api/v1/parse_query. Prometheus's codec would copy the output at each level.
	if _, ok := resp.Data.(map[string]any); ok {
		return json.Marshal(resp)
	}
	data, ok := resp.Data.(*v1.QueryData)
	if !ok {
		return c.JSONCodec.Encode(resp)
	}
	if m, ok := data.Result.(promql.Matrix); ok && len(m) > 0 {
		return encodeMatrixResponse(*resp, *data, m)
	}
	if v, ok := data.Result.(promql.Vector); ok && len(v) > 0 {
		return encodeVectorResponse(*resp, *data, v)
	}
	return c.JSONCodec.Encode(resp)
}

// resultEnvelope encodes resp and its data without the elements of the result. It returns the text
// before and after those elements.
func resultEnvelope(resp v1.Response, data v1.QueryData) (before, after []byte, err error) {
	data.Result = promql.Matrix{}
	resp.Data = &data
	envelope, err := v1.JSONCodec{}.Encode(&resp)
	if err != nil {
		return nil, nil, err
	}
	const marker = `"result":[` // No text of the user precedes it.
	at := bytes.Index(envelope, []byte(marker)) + len(marker)
	return envelope[:at], envelope[at:], nil
}

// endList replaces the comma after the last element of a list with end. The list may be empty.
func endList(b []byte, end ...byte) []byte {
	return append(bytes.TrimSuffix(b, []byte(",")), end...)
}
