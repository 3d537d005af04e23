// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package httpapi

import (
	"errors"
	"net/http"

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

// Error is an error together with the HTTP response to send for it.
type Error struct {
	Err        error
	Code       int    // HTTP status code
	Type       string // errorType; if empty, it is looked up in errorTypes
	RetryAfter string // Retry-After in seconds; empty if a retry would not help
}

// Error returns the text of the underlying error.
func (f Error) Error() string { return f.Err.Error() }

// Unwrap returns the underlying error.
func (f Error) Unwrap() error { return f.Err }

// BadData gives err the status 400.
func BadData(err error) error { return Error{Err: err, Code: http.StatusBadRequest} }

// Classify determines the response for err. Unclassified errors are assumed to mean that the
// cluster is temporarily unavailable.
func Classify(err error) Error {
	var f Error
	var admissionErr *readbudget.Error
	switch {
	case errors.As(err, &f):
		return f
	case errors.As(err, &admissionErr):
		return Error{Err: err, Code: admissionErr.Status()}
	}
	return Error{Err: err, Code: http.StatusServiceUnavailable, RetryAfter: "1"}
}

// TooLarge gives err the status 413.
func TooLarge(err error) error { return Error{Err: err, Code: http.StatusRequestEntityTooLarge} }
