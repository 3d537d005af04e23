// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/prometheus/prometheus/storage/remote"
)

// outcome classifies an attempt to send a request on one route.
type outcome int

const (
	// final means that the endpoint accepted the request, or would respond alike to any node.
	final outcome = iota
	// rejected is a failure that Prometheus does not retry, such as HTTP status 401.
	rejected
	// transient is a failure that Prometheus retries, such as a timeout or HTTP status 503.
	transient
	// unavailable means that the peer could not be asked to send the request.
	unavailable
	// busy means that the peer is relaying too many requests.
	busy
)

// result is the result of an attempt to send a request. Unless the outcome is final or rejected,
// err is a remote.RecoverableError.
type result struct {
	outcome outcome
	status  int // HTTP status of the endpoint's error response, or 0.
	stats   remote.WriteResponseStats
	err     error
}

// classify converts the return values of Prometheus's client.
func classify(stats remote.WriteResponseStats, err error) result {
	res := result{outcome: rejected, status: statusOf(err), stats: stats, err: err}
	switch {
	case err == nil, res.status == http.StatusTooManyRequests, rejectsSamples(res.status):
		res.outcome = final
	case errors.As(err, &remote.RecoverableError{}):
		res.outcome = transient
	}
	return res
}

// statusOf returns the HTTP status in an error of Prometheus's client, or 0 if there is none. The
// client exposes it only in the text.
func statusOf(err error) (status int) {
	if err != nil {
		_, _ = fmt.Sscanf(err.Error(), "server returned HTTP status %d", &status)
	}
	return status
}

// rejectsSamples reports whether status concerns the samples rather than the sender. Thanos
// responds with 409 where Prometheus responds with 400.
func rejectsSamples(status int) bool {
	return status == http.StatusBadRequest || status == http.StatusConflict
}
