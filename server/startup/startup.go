// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package startup serves HTTP while a node starts, and detects a start that has stalled.
package startup

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	// Hold is how long after the ports open a request waits for the end of the start. Most starts
	// are that quick, and a short wait is better than a refusal.
	Hold             = time.Second
	startLogInterval = 10 * time.Second
	// maxStartStall is how long a start may make no progress before /-/healthy fails, so that a
	// supervisor restarts the node. It is generous, because deleting and syncing files do not tick.
	maxStartStall = time.Hour
)

// Handler is the HTTP handler of a node. It reports the progress of the start until Finish is called.
type Handler struct {
	tracker  *progress.Tracker
	starting http.Handler
	began    time.Time
	stalled  atomic.Bool

	finished chan struct{}
	handler  http.Handler // Set before finished is closed.
}

// NewHandler sets the Status of starting.
func NewHandler(tracker *progress.Tracker, starting *api.Starting) *Handler {
	s := &Handler{tracker: tracker, starting: starting, began: time.Now(), finished: make(chan struct{})}
	starting.Status = s.status
	return s
}

// Finish passes all requests to h from now on.
func (s *Handler) Finish(h http.Handler) {
	s.handler = h
	close(s.finished)
}

// ServeHTTP implements http.Handler.
func (s *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !s.isFinished() && !isHealthCheck(r) {
		select {
		case <-s.finished:
		case <-time.After(Hold - time.Since(s.began)):
		}
	}
	if s.isFinished() {
		s.handler.ServeHTTP(w, r)
	} else {
		s.starting.ServeHTTP(w, r)
	}
}

// isHealthCheck reports whether r must not wait for the start. The shipped nginx.conf checks a node
// before each request, so its client would wait too, although another node could serve it.
func isHealthCheck(r *http.Request) bool {
	return strings.HasSuffix(r.URL.Path, "/-/healthy") || strings.HasSuffix(r.URL.Path, "/-/ready")
}

func (s *Handler) isFinished() bool {
	select {
	case <-s.finished:
		return true
	default:
		return false
	}
}

func (s *Handler) status() (progress.Status, error) {
	status := s.tracker.Status()
	status.Step = cmp.Or(status.Step, "Opening the data directory")
	if s.stalled.Load() {
		return status, &progress.StallError{Limit: maxStartStall}
	}
	return status, nil
}

// Watch logs the progress and detects a stall, until the start has finished or ctx is done.
func (s *Handler) Watch(ctx context.Context, logger *slog.Logger) {
	var ticks uint64
	for advanced := time.Now(); ; {
		select {
		case <-ctx.Done():
			return
		case <-s.finished:
			return
		case <-time.After(startLogInterval):
		}
		status, _ := s.status()
		if status.Ticks != ticks {
			ticks, advanced = status.Ticks, time.Now()
		}
		idle := time.Since(advanced).Round(time.Second)
		s.stalled.Store(idle >= maxStartStall)
		if idle < progress.StallTimeout {
			logger.Info("Server is starting", "step", status.String())
		} else {
			logger.Warn("The start makes no progress; check the disk", "step", status.String(), "for", idle)
		}
	}
}
