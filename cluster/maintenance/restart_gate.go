// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// RestartProcess says how the process of a node is restarted.
type RestartProcess struct {
	// Begin starts a graceful shutdown, after which the node must start again. It must not block.
	Begin func()
	// InPlace means that the process executes itself again, so it keeps its command line and its
	// environment. Otherwise it exits, and its supervisor starts it.
	InPlace bool
}

// RestartNode is what a RestartGate needs of its node. The methods must be safe for concurrent use.
type RestartNode interface {
	ID() string
	// NotReady returns the reason that the node is not ready, or "".
	NotReady() string
	Stopping() bool
	// Poll returns reports of all members that were made after the call.
	Poll(context.Context) []RestartMember
}

// RestartGate admits the requests to restart one node. Safe for concurrent use.
type RestartGate struct {
	node    RestartNode
	process RestartProcess
	logger  *slog.Logger
	run     string

	deciding                     sync.Mutex // Keeps one request from withdrawing the announcement of another.
	started, announced, admitted atomic.Bool
}

// NewRestartGate returns the gate of a node that is starting. The caller must publish the result of
// State as protocol.RestartField.
func NewRestartGate(node RestartNode, process RestartProcess, logger *slog.Logger) *RestartGate {
	return &RestartGate{node: node, process: process, logger: logger, run: rand.Text()}
}

// Started records that the node has started all its components.
func (g *RestartGate) Started() { g.started.Store(true) }

// State returns the value of protocol.RestartField.
func (g *RestartGate) State() protocol.RestartState {
	return protocol.RestartState{
		Run:       g.run,
		Starting:  !g.started.Load(),
		NotReady:  g.node.NotReady(),
		Announced: g.announced.Load(),
		Stopping:  g.admitted.Load() || g.node.Stopping(),
		InPlace:   g.process.InPlace,
	}
}

// Request ends the given run of the node if CheckRestart allows it. It succeeds without an effect
// if that run is ending or has ended, so it can be retried.
func (g *RestartGate) Request(ctx context.Context, run string) error {
	g.deciding.Lock()
	defer g.deciding.Unlock()
	if run != g.run || g.admitted.Load() || g.node.Stopping() {
		return nil
	}
	g.announced.Store(true)
	members := g.node.Poll(ctx)
	err := ctx.Err()
	if err == nil {
		err = CheckRestart(g.node.ID(), members)
	}
	if err != nil {
		g.announced.Store(false)
		g.logger.Info("Refused a request to restart", "reason", err)
		return err
	}
	g.admitted.Store(true)
	g.process.Begin()
	return nil
}

// ServeHTTP serves protocol.RestartPath. A refusal has status 409, and the reason as its body.
func (g *RestartGate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := g.Request(r.Context(), r.FormValue("run")); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}
