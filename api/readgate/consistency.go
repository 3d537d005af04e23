// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readgate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/api/httpapi"
)

// Level is the consistency level of a read: how up to date the node's state must be to
// serve it.
type Level string

const (
	// Local reads this node's state, however stale it is.
	Local Level = "local"
	// Bounded reads this node's state if it lags behind the leader's by at most
	// Options.MaxStaleness.
	Bounded Level = "bounded"
	// Linearizable reads every write that any node acknowledged before the read began.
	Linearizable Level = "linearizable"
)

// parseLevel parses a consistency level from a flag, URL parameter or header.
func parseLevel(s string) (Level, error) {
	switch l := Level(s); l {
	case Local, Bounded, Linearizable:
		return l, nil
	}
	return "", fmt.Errorf("unknown consistency level %q, want %s, %s or %s", s, Local, Bounded, Linearizable)
}

const (
	// HeaderConsistency has the level that a request asks for.
	HeaderConsistency = "X-Deucalion-Consistency"
	// HeaderMinIndex has the Raft index that a read must include.
	HeaderMinIndex = "X-Deucalion-Min-Index"

	headerFallback   = "X-Deucalion-Fallback"
	headerServer     = "X-Deucalion-Server"
	paramConsistency = "consistency"

	// MaxWait is as long as a write waits, and outlasts an election.
	MaxWait = 10 * time.Second
	// catchUpCheckInterval is how often a waiting read checks whether the node can still catch up.
	catchUpCheckInterval = 50 * time.Millisecond
)

// Options configures the consistency of reads.
type Options struct {
	// Level is the consistency level of requests that do not specify one.
	Level Level
	// LevelIsDefault is true if the operator has not chosen Level. Only then does the last pod on
	// Kubernetes relax it. See Config.LastPod.
	LevelIsDefault bool
	// MaxStaleness is the maximum lag behind the leader for Bounded reads.
	MaxStaleness time.Duration
	// Timeout limits how long a read waits for the node to catch up. The default and the maximum
	// are 10s.
	Timeout time.Duration
}

// DefaultOptions returns the options of a node without flags.
func DefaultOptions() Options {
	return Options{Level: Linearizable, LevelIsDefault: true, MaxStaleness: 10 * time.Second}
}

// WithConsistency delays a read until this node's state satisfies the requested consistency level.
// It sets a response header to the applied index before the read starts, so the response reflects
// at least that index.
//
// canWarn is true if the body of the response has a place for warnings. Only then does the last pod
// serve a read from its local state without being asked to. Other responses warn in a header.
func (g *Gate) WithConsistency(canWarn bool, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(httpapi.HeaderNode, g.id)
		level, minIndex, err := g.ParseConsistency(r)
		if err != nil {
			httpapi.RespondError(w, httpapi.BadData(err))
			return
		}
		if canWarn && g.cfg.LevelIsDefault && RequestedLevel(r) == "" && g.IsLastPod() {
			level = Local
		}
		// The client of a load balancer has not asked for stale data, so it must be told. A node with
		// nothing to warn about can serve the default level, whatever the balancer last saw of it.
		if relaxedByBalancer(r) && !g.admitsStaleness(canWarn) {
			level = g.cfg.Level
		}
		if err := g.AwaitConsistency(r.Context(), level, minIndex); err != nil {
			httpapi.RespondError(w, err)
			return
		}
		index, _ := g.cfg.FSM.Applied()
		w.Header().Set(httpapi.HeaderIndex, strconv.FormatUint(index, 10))
		if !canWarn {
			g.setOutageWarning(w)
		}
		if g.IsImposed(r, level) && ignoresWarnings(r, canWarn) {
			r = r.WithContext(WithFallback(r.Context()))
		}
		next(w, r)
	}
}

func (g *Gate) setOutageWarning(w http.ResponseWriter) {
	warning := g.OutageWarning()
	if warning != "" {
		w.Header().Set(httpapi.HeaderWarning, warning)
	}
}

// admitsStaleness reports whether this node is an island, or would add a warning to a local read.
func (g *Gate) admitsStaleness(canWarn bool) bool {
	return g.cfg.Island() != "" || canWarn && g.StalenessWarning() != ""
}

// ParseConsistency returns the consistency level and the minimum index that r requests. The header
// takes precedence over the parameter, and both over the default.
func (g *Gate) ParseConsistency(r *http.Request) (level Level, minIndex uint64, err error) {
	level = g.cfg.Level
	s := RequestedLevel(r)
	if s != "" {
		if level, err = parseLevel(s); err != nil {
			return "", 0, err
		}
	}
	s = r.Header.Get(HeaderMinIndex)
	if s != "" {
		if minIndex, err = strconv.ParseUint(s, 10, 64); err != nil {
			return "", 0, fmt.Errorf("invalid %s %q: not a log index", HeaderMinIndex, s)
		}
	}
	return level, minIndex, nil
}

// RequestedLevel returns the consistency level that r specifies, or "" if there is none.
func RequestedLevel(r *http.Request) string {
	header := headerLevel(r)
	// The header of a load balancer replaces only the default, not the client's choice.
	fromBalancer := header == string(Local) && fallsBackToIsland(r)
	if header != "" && !fromBalancer {
		return header
	}
	return cmp.Or(httpapi.Form(r).Get(paramConsistency), header)
}

// headerLevel returns the consistency level in the headers of r, or "" if there is none.
func headerLevel(r *http.Request) string {
	level := r.Header.Get(HeaderConsistency)
	if level == "" && usesFallbackServer(r) {
		return string(Local)
	}
	return level
}

// relaxedByBalancer reports whether r has the level Local only because a load balancer has set it.
func relaxedByBalancer(r *http.Request) bool {
	return fallsBackToIsland(r) && headerLevel(r) == string(Local) && httpapi.Form(r).Get(paramConsistency) == ""
}

func fallsBackToIsland(r *http.Request) bool {
	return r.Header.Get(headerFallback) == "island" || usesFallbackServer(r)
}

// usesFallbackServer reports whether HAProxy has sent r to a backup server because no node is ready.
// The server's name is the only header that HAProxy can change when it retries a waiting read.
func usesFallbackServer(r *http.Request) bool {
	return strings.HasPrefix(r.Header.Get(headerServer), "fallback:")
}

func requestsLocal(r *http.Request) bool { return RequestedLevel(r) == string(Local) }

// AwaitConsistency blocks until this node's state satisfies level and includes minIndex, or returns
// an error that explains why it does not.
func (g *Gate) AwaitConsistency(ctx context.Context, level Level, minIndex uint64) error {
	opts := g.cfg.Options
	if level == Linearizable || minIndex > 0 { // Other reads do not wait, so they need no timer.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, min(cmp.Or(opts.Timeout, MaxWait), MaxWait))
		defer cancel()
	}
	switch level {
	case Bounded:
		s := g.cfg.Requests.Staleness()
		if s > opts.MaxStaleness {
			return g.refuseStale(fmt.Errorf("state of this node is %s behind the leader, more than %s", formatStaleness(s), opts.MaxStaleness))
		}
	case Linearizable:
		index, err := g.cfg.Requests.ReadIndex(ctx)
		if err != nil {
			return g.refuseStale(fmt.Errorf("read index: %w", err))
		}
		minIndex = max(minIndex, index)
	}
	if err := g.awaitIndex(ctx, minIndex); err != nil {
		return fmt.Errorf("wait for index %d: %w", minIndex, err)
	}
	return nil
}

// staleError refuses a read because this node's state may be too old. Its text advises a weaker
// consistency level.
type staleError struct {
	error
	reason error // The error without the advice.
}

func (e staleError) Unwrap() error { return e.error }

// refuseStale adds the remedy to the reason for which this node's state may be too old for a read.
func (g *Gate) refuseStale(reason error) error {
	if g.cfg.Island() != "" {
		return staleError{errors.New(g.islandAdvice()), reason}
	}
	return staleError{fmt.Errorf("%w; use consistency=local to read stale data", reason), reason}
}

// AwaitLatest is like AwaitConsistency, for a request that has no choice of the level, and is always
// linearizable.
func (g *Gate) AwaitLatest(ctx context.Context) error {
	err := g.AwaitConsistency(ctx, Linearizable, 0)
	if stale, ok := errors.AsType[staleError](err); ok {
		return fmt.Errorf("this request needs a quorum: %w", stale.reason)
	}
	return err
}

// awaitIndex blocks until this node has applied index. It gives up as soon as the node knows that
// waiting is futile, so that the client can turn to another node.
func (g *Gate) awaitIndex(ctx context.Context, index uint64) error {
	for {
		applied, _ := g.cfg.FSM.Applied()
		if applied >= index {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("this node is at index %d", applied)
		}
		if err := g.cfg.Requests.CannotCatchUp(index); err != nil {
			return err
		}
		wait, cancel := context.WithTimeout(ctx, catchUpCheckInterval)
		err := g.cfg.FSM.Wait(wait, index)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
	}
}

func formatStaleness(d time.Duration) string {
	if d == math.MaxInt64 {
		return "an unknown time"
	}
	return d.Round(time.Millisecond).String()
}
