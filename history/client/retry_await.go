// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	awaitInterval       = time.Second
	awaitNoticeInterval = 10 * time.Second
)

// AwaitCluster calls request until it succeeds, fails for good, or ctx is done. It prints why it
// waits to notices. timeout is the limit of ctx, which the error names.
//
// Unlike a Retrier, it also waits for a server that it has never reached, because the cluster may
// still be forming.
func (s *Server) AwaitCluster(ctx context.Context, timeout time.Duration, notices io.Writer, request func() error) error {
	cause := "no response"
	var printedAt time.Time
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, awaitInterval) {
		err := request()
		lacksAddress := s.defaulted && errors.Is(err, syscall.ECONNREFUSED)
		if err == nil || lacksAddress || ctx.Err() == nil && !IsTemporary(err) {
			return err
		}
		latest := redact.Error(s.causeOfWait(ctx, err))
		if ctx.Err() != nil {
			break
		}
		cause = latest.Error()
		if time.Since(printedAt) >= awaitNoticeInterval {
			printedAt = time.Now()
			fmt.Fprintf(notices, "waiting for the cluster: %s\n", cause)
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return errors.New("interrupted")
	}
	return fmt.Errorf("the cluster was not available within %s: %s", timeout, cause)
}

// causeOfWait replaces the bare 503 of a node that is not ready with the reason from its readiness
// check.
func (s *Server) causeOfWait(ctx context.Context, err error) error {
	status, ok := errors.AsType[*StatusError](err)
	if !ok || status.Message != http.StatusText(http.StatusServiceUnavailable) {
		return s.Explain(err)
	}
	_, readyErr := CheckReady(ctx, s.Endpoint)
	return cmp.Or(readyErr, err)
}

// IsTemporary reports whether err may come from a cluster that is starting or has lost its leader.
func IsTemporary(err error) bool {
	if status, ok := errors.AsType[*StatusError](err); ok {
		return status.Code >= http.StatusBadGateway && status.Code <= http.StatusGatewayTimeout
	}
	if lookup, ok := errors.AsType[*net.DNSError](err); ok && lookup.IsNotFound {
		return false
	}
	if network, ok := errors.AsType[*net.OpError](err); ok {
		return network.Op != "remote error" // The server has rejected the TLS handshake.
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}
