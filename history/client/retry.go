// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"slices"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// Retrier repeats requests to one server after transient failures. It is not safe for concurrent
// use.
type Retrier struct {
	Logger *slog.Logger
	// reached is set once the server has accepted a connection. Until then, a failure to connect
	// probably means a wrong address or certificate, which should be reported at once.
	reached bool
}

// Do calls request, which must be idempotent, with bounded backoff until it succeeds.
func (r *Retrier) Do(ctx context.Context, request func() error) error {
	err := progress.Retry(ctx, r.Logger, r.transient, request)
	r.reached = r.reached || err == nil
	return err
}

func (r *Retrier) transient(err error) bool {
	var (
		status *StatusError
		local  *fs.PathError
		conn   *net.OpError
	)
	switch {
	case errors.As(err, &status):
		r.reached = true
		return slices.Contains([]int{
			http.StatusRequestTimeout, http.StatusTooManyRequests,
			http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout,
		}, status.Code)
	case errors.As(err, &local):
		return false
	case errors.As(err, &conn) && conn.Op == "remote error": // The server has rejected the TLS handshake.
		return false
	case conn != nil && conn.Op != "dial", errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		r.reached = true
	}
	return r.reached
}
