// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"log/slog"
	"time"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// startupPollInterval is short, because scripts wait for the line that says the node is ready.
	startupPollInterval = 100 * time.Millisecond
	// slowStartInterval is the time between the log lines of a node that has not been ready yet.
	slowStartInterval = time.Minute
)

// readiness is the state of a node that logReadiness watches.
type readiness interface {
	// NotReady returns the reason that the node is not ready, or "".
	NotReady() string
	Stopping() bool
}

// logReadiness logs each change of the node's readiness until ctx is done. A shutdown is not logged,
// because it has its own lines.
func logReadiness(ctx context.Context, node readiness, logger *slog.Logger) {
	if !awaitFirstReady(ctx, node, logger) {
		return
	}
	logger.Info("Server is ready to receive web requests.") // The wording is that of Prometheus.
	var unreadySince time.Time
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, timeutil.Until(time.Second)) {
		reason := node.NotReady()
		switch {
		case node.Stopping():
		case reason != "" && unreadySince.IsZero():
			unreadySince = time.Now()
			logger.Warn("Server is no longer ready", "reason", reason)
		case reason == "" && !unreadySince.IsZero():
			logger.Info("Server is ready again", "after", time.Since(unreadySince).Round(time.Second))
			unreadySince = time.Time{}
		}
	}
}

// awaitFirstReady reports whether the node has become ready before ctx was done.
func awaitFirstReady(ctx context.Context, node readiness, logger *slog.Logger) bool {
	for lastLogged := time.Now(); ctx.Err() == nil; {
		reason := node.NotReady()
		if reason == "" {
			return true
		}
		if time.Since(lastLogged) >= slowStartInterval && !node.Stopping() {
			lastLogged = time.Now()
			logger.Info("Server is not ready yet", "reason", reason)
		}
		timeutil.Sleep(ctx, startupPollInterval)
	}
	return false
}
