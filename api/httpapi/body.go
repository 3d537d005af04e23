// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package httpapi

import (
	"errors"
	"fmt"
	"io"
	"net/http"
)

// LimitBody returns an error if r declares too long a body, and otherwise limits reading it.
func LimitBody(w http.ResponseWriter, r *http.Request, limit int64) error {
	if r.ContentLength > limit {
		return bodyTooLarge(limit)
	}
	r.Body = http.MaxBytesReader(w, r.Body, limit)
	return nil
}

func bodyTooLarge(limit int64) error {
	return TooLarge(fmt.Errorf("the request exceeds the limit of %d bytes", limit))
}

// BodyError returns the response for an error from reading a request body.
func BodyError(err error) error {
	if exceeded, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return bodyTooLarge(exceeded.Limit)
	}
	return BadData(err)
}

// ReadBody reads a request body of at most limit bytes.
func ReadBody(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	if err := LimitBody(w, r, limit); err != nil {
		return nil, err
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, BodyError(fmt.Errorf("read the request: %w", err))
	}
	return body, nil
}
