// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package logging forwards the logs of HashiCorp's libraries to slog. It lowers log levels and
// rate-limits warnings, because unreachable nodes are routine in a cluster.
package logging

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// repeatInterval is the minimum time between two identical warnings. Without a limit, Raft would
// log twice per second for each peer that is down.
const repeatInterval = 10 * time.Second

// slogSink is an hclog.SinkAdapter that writes to a slog.Logger.
type slogSink struct {
	logger   *slog.Logger
	expected []error
	limit    Limiter
}

// New returns an hclog.Logger for raft and raft-wal that writes to logger. Lines with an error
// whose text contains one of the expected errors are logged at debug level. Errors are matched by
// text because errors from other nodes arrive as strings.
func New(logger *slog.Logger, component string, expected ...error) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: component, Output: io.Discard, Level: hclog.Off})
	l.RegisterSink(&slogSink{logger: logger.With("lib", component), expected: expected})
	return l
}

func (s *slogSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	lv := slog.LevelDebug
	switch level {
	case hclog.Info:
		lv = slog.LevelInfo
	case hclog.Warn, hclog.Error:
		// Raft logs unreachable peers and closed connections as errors. Problems that need an
		// operator are reported by the cluster's own safety checks, the watchdogs and the readiness
		// check.
		lv = slog.LevelWarn
	}
	msg = strings.TrimPrefix(msg, "memberlist: ")
	if s.isExpected(msg, args) {
		lv = slog.LevelDebug
	}
	if !s.logger.Enabled(context.Background(), lv) {
		return
	}
	for i, a := range args {
		if f, ok := a.(hclog.Format); ok && len(f) > 0 {
			args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
	}
	// Include the first key and value, so that each peer is rate-limited separately.
	if lv >= slog.LevelWarn && !s.limit.Allow(msg+fmt.Sprint(args[:min(2, len(args))]...)) {
		return
	}
	s.logger.Log(context.Background(), lv, msg, args...)
}

// isExpected reports whether a line is routine and belongs at debug level. Raft logs every attempt
// to send a snapshot, which is retried until the follower has fetched the files. Both nodes already
// log the progress of that download.
func (s *slogSink) isExpected(msg string, args []any) bool {
	switch msg {
	case "opening snapshot", "installing snapshot on", "snapshot network transfer progress", "copied to local snapshot":
		return true
	case "skipping application of old log": // After a restart, the snapshot can include the commit index.
		return true
	}
	// Memberlist logs this without a level when a connection is closed.
	if strings.HasPrefix(msg, "Err: Could not set the deadline") {
		return true
	}
	for _, a := range args {
		err, ok := a.(error)
		if !ok {
			continue
		}
		// This precedes every snapshot transfer.
		if msg == "failed to get log" && errors.Is(err, raft.ErrLogNotFound) {
			return true
		}
		if slices.ContainsFunc(s.expected, func(e error) bool { return strings.Contains(err.Error(), e.Error()) }) {
			return true
		}
	}
	return false
}

// Memberlist returns a logger for memberlist that infers the level from the prefix of each line.
func Memberlist(logger *slog.Logger) *log.Logger {
	return New(logger, "memberlist").StandardLogger(&hclog.StandardLoggerOptions{InferLevels: true})
}

// Limiter rate-limits repeated log lines. The zero value is ready to use. Safe for concurrent use.
type Limiter struct {
	mu   sync.Mutex // protects last
	last map[string]time.Time
}

// Allow reports whether the line identified by key may be logged. It returns true at most once
// every ten seconds per key.
func (l *Limiter) Allow(key string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if now.Sub(l.last[key]) < repeatInterval {
		return false
	}
	if l.last == nil || len(l.last) > 256 { // Bound the map. Resetting it at worst repeats a line.
		l.last = make(map[string]time.Time)
	}
	l.last[key] = now
	return true
}
