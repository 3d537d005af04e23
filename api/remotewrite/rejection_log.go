// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"cmp"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

const (
	// logInterval is the least time between two lines for the same reason and caller.
	logInterval = time.Minute
	// maxLoggedCallers bounds the memory for each reason, and its lines in one logInterval.
	maxLoggedCallers = 100
	// maxLoggedError is the length in bytes at which an error is cut off.
	maxLoggedError = 2048
)

// rejectionLog warns of the data that senders lose. It limits the rate separately for each reason
// and caller, so that a noisy one hides no other. Safe for concurrent use.
type rejectionLog struct {
	logger *slog.Logger

	mu      sync.Mutex // protects reasons
	reasons map[string]*reasonLog
}

// reasonLog limits the lines for one reason.
type reasonLog struct {
	callers map[callerKey]*callerLog
	others  int // suppressed lines of callers that are not in the map
}

// callerKey identifies a caller across its connections.
type callerKey struct{ user, host, userAgent string }

type callerLog struct {
	last       time.Time
	suppressed int
}

func newRejectionLog(logger *slog.Logger) *rejectionLog {
	return &rejectionLog{logger: logger, reasons: map[string]*reasonLog{}}
}

// samples logs the rejected parts of a committed request, with one line for each reason.
func (l *rejectionLog) samples(r *http.Request, rejected *rejections) {
	for reason, n := range rejected.counts {
		l.warn(r, "Rejected pushed samples", reason, rejected.first[reason], "samples", n)
	}
}

// request logs a request that was rejected as a whole, with a status that senders do not retry.
func (l *rejectionLog) request(r *http.Request, code int, err error) {
	reason := "malformed"
	switch code {
	case http.StatusRequestEntityTooLarge:
		reason = "too_large"
	case http.StatusUnsupportedMediaType:
		reason = "unsupported_format"
	}
	// The JSON decoder goes on to quote the body, which may be anything that was sent by mistake.
	text, _, _ := strings.Cut(err.Error(), ", error found in #")
	l.warn(r, "Rejected a write request", reason, text, "status", code)
}

func (l *rejectionLog) warn(r *http.Request, msg, reason, text string, details ...any) {
	caller := callerOf(r)
	suppressed, others, ok := l.allow(reason, keyOf(caller))
	if !ok {
		return
	}
	text = redact.Text(text) // First, because a secret that is cut off may not be recognized.
	if len(text) > maxLoggedError {
		text = strings.ToValidUTF8(text[:maxLoggedError], "") + "…"
	}
	args := append([]any{"reason", reason}, details...)
	args = append(args, "err", text, "user", caller.User, "remote_addr", caller.RemoteAddr,
		"forwarded_for", caller.ForwardedFor, "user_agent", caller.UserAgent, "suppressed", suppressed)
	if others > 0 {
		args = append(args, "suppressed_of_other_callers", others)
	}
	l.logger.Warn(msg, args...)
}

// allow reports whether a line may be logged. If so, it also returns how many lines for the reason
// were suppressed and not yet reported: those of the caller, and those of callers without a record.
func (l *rejectionLog) allow(reason string, key callerKey) (suppressed, others int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	log := l.reasons[reason]
	if log == nil {
		log = &reasonLog{callers: map[callerKey]*callerLog{}}
		l.reasons[reason] = log
	}
	caller := log.callers[key]
	switch {
	case caller == nil:
		log.expire()
		if len(log.callers) >= maxLoggedCallers {
			log.others++
			return 0, 0, false
		}
	case time.Since(caller.last) < logInterval:
		caller.suppressed++
		return 0, 0, false
	default:
		suppressed = caller.suppressed
	}
	log.callers[key] = &callerLog{last: time.Now()}
	others, log.others = log.others, 0
	return suppressed, others, true
}

// expire makes room in a full map, by forgetting the callers that may log again anyway.
func (l *reasonLog) expire() {
	if len(l.callers) < maxLoggedCallers {
		return
	}
	now := time.Now()
	for key, caller := range l.callers {
		if now.Sub(caller.last) >= logInterval {
			l.others += caller.suppressed
			delete(l.callers, key)
		}
	}
}

func keyOf(c querystats.Caller) callerKey {
	// Only the first address is the same on each route through several proxies.
	address, _, _ := strings.Cut(cmp.Or(c.ForwardedFor, c.RemoteAddr), ",")
	host, _, _ := net.SplitHostPort(address) // It is empty if the address has no port.
	return callerKey{c.User, cmp.Or(host, address), c.UserAgent}
}
