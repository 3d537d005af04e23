// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/deucaliondb/deucalion/internal/testkit/plant"
)

// Level says how fresh the state must be that a read is answered from.
type Level string

const (
	// Local is this node's state, whatever its age.
	Local Level = "local"
	// Bounded is this node's state if it is at most ReadOptions.MaxStaleness behind the leader's.
	Bounded Level = "bounded"
	// Linearizable includes every write that was acknowledged before the read began, on any node.
	Linearizable Level = "linearizable"
)

// ParseLevel turns the text of a flag, parameter or header into a Level.
func ParseLevel(s string) (Level, error) {
	switch l := Level(s); l {
	case Local, Bounded, Linearizable:
		return l, nil
	}
	return "", fmt.Errorf("unknown consistency level %q, want %s, %s or %s", s, Local, Bounded, Linearizable)
}

const (
	headerConsistency = "X-Deucalion-Consistency"
	headerMinIndex    = "X-Deucalion-Min-Index"
	headerIndex       = "X-Deucalion-Index"
	headerNode        = "X-Deucalion-Node"
	paramConsistency  = "consistency"

	maxFreshWait = 10 * time.Second
)

// ReadOptions say how fresh reads are.
type ReadOptions struct {
	// Level is that of reads that do not name one.
	Level Level
	// MaxStaleness is what the level bounded allows.
	MaxStaleness time.Duration
	// Timeout bounds the wait for a fresh state, which is never longer than 10 s. Default: 10 s.
	Timeout time.Duration
}

// consistent is the middleware of all reads: it lets one pass when this node's state is as fresh as the read asks for. It tells
// the reader the index of the state that the answer comes from, taken before the read began: the answer holds at least that.
func (a *API) consistent(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(headerNode, a.id)
		level, minIndex, err := a.consistencyOf(r)
		if err != nil {
			respondError(w, badData(err))
			return
		}
		if err := a.await(r.Context(), level, minIndex); err != nil {
			respondError(w, err)
			return
		}
		index, _ := a.cfg.FSM.Applied()
		w.Header().Set(headerIndex, strconv.FormatUint(index, 10))
		next(w, r)
	}
}

// consistencyOf reads what r says about it. The header wins over the parameter, both over the default.
func (a *API) consistencyOf(r *http.Request) (level Level, minIndex uint64, err error) {
	level = a.cfg.Reads.Level
	if s := namedLevel(r); s != "" {
		if level, err = ParseLevel(s); err != nil {
			return "", 0, err
		}
	}
	if s := r.Header.Get(headerMinIndex); s != "" {
		if minIndex, err = strconv.ParseUint(s, 10, 64); err != nil {
			return "", 0, fmt.Errorf("invalid %s %q: not a log index", headerMinIndex, s)
		}
	}
	return level, minIndex, nil
}

// namedLevel is the level that r names itself, "" if none.
func namedLevel(r *http.Request) string {
	if s := r.Header.Get(headerConsistency); s != "" {
		return s
	}
	return form(r).Get(paramConsistency)
}

// form has the parameters of r. API.forms has read those of API calls, and told what was wrong with them.
func form(r *http.Request) url.Values {
	_ = r.ParseForm()
	return r.Form
}

func asksForLocal(r *http.Request) bool { return namedLevel(r) == string(Local) }

// await returns when the state is fresh enough, or says why it is not going to be.
func (a *API) await(ctx context.Context, level Level, minIndex uint64) error {
	opts := a.cfg.Reads
	ctx, cancel := context.WithTimeout(ctx, min(cmp.Or(opts.Timeout, maxFreshWait), maxFreshWait))
	defer cancel()
	switch level {
	case Bounded:
		if s := a.cfg.Cluster.Staleness(); s > opts.MaxStaleness && !plant.IgnoreStaleness {
			return fmt.Errorf("state of this node is %s behind the leader, more than %s; ask with consistency=local to read what it has", age(s), opts.MaxStaleness)
		}
	case Linearizable:
		index, err := a.cfg.Cluster.ReadIndex(ctx)
		if err != nil {
			return fmt.Errorf("read index: %w", err)
		}
		minIndex = max(minIndex, index)
	}
	if minIndex == 0 {
		return nil
	}
	if err := a.cfg.FSM.Wait(ctx, minIndex); err != nil {
		applied, _ := a.cfg.FSM.Applied()
		if errors.Is(err, context.DeadlineExceeded) {
			err = fmt.Errorf("this node is at index %d", applied)
		}
		return fmt.Errorf("wait for index %d: %w", minIndex, err)
	}
	return nil
}

func age(d time.Duration) string {
	if d == math.MaxInt64 {
		return "unknown time"
	}
	return d.Round(time.Millisecond).String()
}
