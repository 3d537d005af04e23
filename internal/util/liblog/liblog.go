// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package liblog sends what HashiCorp's libraries log to slog, at levels that fit a cluster in which nodes come and go.
package liblog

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

// repeatEvery is how often one warning of a library is shown: raft complains twice a second about each peer that
// is down, for as long as it is down.
const repeatEvery = 10 * time.Second

// slogSink sends what HashiCorp's libraries log to slog.
type slogSink struct {
	logger   *slog.Logger
	expected []error
	limit    Limiter
}

// New returns an hclog.Logger for raft and raft-wal that writes to logger. Lines with an error whose text has one of the
// expected errors in it are for debugging only: errors of other nodes come as texts.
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
		// Raft's errors are peers out of reach and connections that end. What needs a person is reported by the
		// guard, the watchdogs and Ready.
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
	// The first key and value tell one peer's complaint from another's.
	if lv >= slog.LevelWarn && !s.limit.Allow(msg+fmt.Sprint(args[:min(2, len(args))]...)) {
		return
	}
	s.logger.Log(context.Background(), lv, msg, args...)
}

// isExpected tells whether nobody need hear of it. Raft speaks of a snapshot that is offered again and again until its files
// have been fetched; both nodes log the fetch themselves, with its progress.
func (s *slogSink) isExpected(msg string, args []any) bool {
	switch msg {
	case "opening snapshot", "installing snapshot on", "snapshot network transfer progress", "copied to local snapshot":
		return true
	}
	if strings.HasPrefix(msg, "Err: Could not set the deadline") { // memberlist's, without a level: the connection has ended
		return true
	}
	for _, a := range args {
		err, ok := a.(error)
		if !ok {
			continue
		}
		if msg == "failed to get log" && errors.Is(err, raft.ErrLogNotFound) { // what begins it all
			return true
		}
		if slices.ContainsFunc(s.expected, func(e error) bool { return strings.Contains(err.Error(), e.Error()) }) {
			return true
		}
	}
	return false
}

// Memberlist returns a logger for memberlist, whose lines begin with their level.
func Memberlist(logger *slog.Logger) *log.Logger {
	return New(logger, "memberlist").StandardLogger(&hclog.StandardLoggerOptions{InferLevels: true})
}

// Limiter keeps a line from being repeated too often. The zero value is ready. Goroutine-safe.
type Limiter struct {
	mu   sync.Mutex // protects the following
	last map[string]time.Time
}

// Allow lets each key through once in ten seconds.
func (l *Limiter) Allow(key string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if now.Sub(l.last[key]) < repeatEvery {
		return false
	}
	if l.last == nil || len(l.last) > 256 { // bounded: forgetting only shows a line twice
		l.last = make(map[string]time.Time)
	}
	l.last[key] = now
	return true
}
