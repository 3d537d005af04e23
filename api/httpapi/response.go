// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package httpapi

import (
	"encoding/json"
	"net/http"
)

// The headers that both reads and admin calls set.
const (
	// HeaderIndex has the Raft index that a response reflects.
	HeaderIndex = "X-Deucalion-Index"
	// HeaderNode has the ID of the node that responds.
	HeaderNode = "X-Deucalion-Node"
	// HeaderWarning carries the warnings of a response whose body has no place for them.
	HeaderWarning = "X-Deucalion-Warning"
)

// Envelope is the JSON wrapper of every /api/v1 response.
type Envelope struct {
	Status    string   `json:"status"`
	Data      any      `json:"data,omitempty"`
	ErrorType string   `json:"errorType,omitempty"`
	Error     string   `json:"error,omitempty"`
	Warnings  []string `json:"warnings,omitempty"`
}

// Respond writes a successful response.
func Respond(w http.ResponseWriter, data any, warnings ...string) {
	WriteJSON(w, http.StatusOK, Envelope{Status: "success", Data: data, Warnings: warnings})
}

// RespondError writes the response for err.
func RespondError(w http.ResponseWriter, err error) {
	f := Classify(err)
	if f.RetryAfter != "" {
		w.Header().Set("Retry-After", f.RetryAfter)
	}
	if f.Type == "" {
		f.Type = errorTypes[f.Code]
	}
	WriteJSON(w, f.Code, Envelope{Status: "error", ErrorType: f.Type, Error: err.Error()})
}

// WriteJSON writes v without an envelope.
func WriteJSON(w http.ResponseWriter, code int, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(b) // This fails only if the client has disconnected.
}
