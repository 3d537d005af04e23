// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

// The code in response*.go decodes the responses of a node's HTTP API, for the commands and for
// backups.

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
)

// maxBytes limits the size of a response.
const maxBytes = 256 << 20

// ErrTooLarge means that a successful response exceeds the limit.
var ErrTooLarge = errors.New("the response is too large")

// Response is a successful response.
type Response[T any] struct {
	Data     *T // never nil
	Warnings []string
	Header   http.Header
}

// ReadResponse decodes and closes a response. It takes both results of the function that sends the
// request, as in ReadResponse[T](client.Do(...)). If the response is unsuccessful or has no data,
// the error is a *StatusError with the server's message.
func ReadResponse[T any](resp *http.Response, err error) (Response[T], error) {
	if err != nil {
		return Response[T]{}, err
	}
	return ReadResponseUpTo[T](resp, maxBytes)
}

// ReadResponseUpTo is like ReadResponse, with another limit for the size of the body.
func ReadResponseUpTo[T any](resp *http.Response, limit int64) (Response[T], error) {
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return Response[T]{}, ResponseError(resp)
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, limit+1))
	if err != nil {
		return Response[T]{}, err
	}
	if int64(len(text)) > limit {
		return Response[T]{}, fmt.Errorf("%w: %w", statusError(resp, nil), ErrTooLarge)
	}
	var body struct {
		Error    string   `json:"error"`
		Data     *T       `json:"data"`
		Warnings []string `json:"warnings"`
	}
	if err := json.Unmarshal(text, &body); err != nil || body.Error != "" || body.Data == nil {
		return Response[T]{}, statusError(resp, text)
	}
	return Response[T]{Data: body.Data, Warnings: body.Warnings, Header: resp.Header}, nil
}

// Discard is like ReadResponse, for a response whose body only matters if it is unsuccessful.
func Discard(resp *http.Response, err error) error {
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return ResponseError(resp)
	}
	return nil
}
