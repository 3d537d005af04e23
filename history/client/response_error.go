// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// maxErrorBytes limits how much of an error response is read.
const maxErrorBytes = 1 << 20

// ErrAdminDisabled rejects an admin call, whatever the caller's role, on a node that runs without
// --web.enable-admin-api. The text is that of Prometheus, and clients match it.
var ErrAdminDisabled = errors.New("admin APIs disabled")

// StatusError is an unsuccessful or unexpected response.
type StatusError struct {
	URL     string // without the password
	Code    int
	Status  string // such as "403 Forbidden"
	Message string // the server's error text, or else the start of the body
	Type    string // the errorType of Prometheus's API, if the body has one
	// Starting is set if the node has refused the request because it is still loading its data.
	Starting *progress.Status
}

func (e *StatusError) Error() string {
	if e.Message == "" || e.Message == http.StatusText(e.Code) {
		return fmt.Sprintf("%s returned %s", e.URL, e.Status)
	}
	return fmt.Sprintf("%s returned %s: %s", e.URL, e.Status, strings.TrimSuffix(e.Message, "."))
}

// HasStatus reports whether err is a response with the given status code.
func HasStatus(err error, code int) bool {
	response, ok := errors.AsType[*StatusError](err)
	return ok && response.Code == code
}

// StartProgress returns the progress of the start if err is from a node that is still loading its
// data, and nil otherwise.
func StartProgress(err error) *progress.Status {
	refusal, ok := errors.AsType[*StatusError](err)
	if !ok {
		return nil
	}
	return refusal.Starting
}

// ResponseError reads the body of an unsuccessful response and returns a *StatusError.
func ResponseError(resp *http.Response) error {
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes)) // The status matters more than a read error.
	return statusError(resp, text)
}

func statusError(resp *http.Response, text []byte) error {
	var body struct {
		Error string `json:"error"`
		Type  string `json:"errorType"`
	}
	if json.Unmarshal(text, &body) != nil || body.Error == "" {
		// The body may be an HTML page of a proxy, or binary.
		quoted := fmt.Sprintf("%q", strings.Join(strings.Fields(string(text[:min(len(text), 1000)])), " "))
		body.Error = strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
	}
	e := &StatusError{URL: resp.Request.URL.Redacted(), Code: resp.StatusCode, Status: resp.Status, Message: body.Error, Type: body.Type}
	_ = json.Unmarshal([]byte(resp.Header.Get("X-Deucalion-Starting")), &e.Starting) // Most responses have none.
	return e
}
