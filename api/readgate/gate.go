// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package readgate decides whether this node's state is recent enough for a request.
//
// A node serves requests once it has first caught up (serving.go). A read then waits until the state
// satisfies its consistency level (consistency.go). During an outage, a load balancer may relax that
// level. Such a read gets a warning, or fails if its client would ignore one (fallback.go).
package readgate

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm"
)

// Node is the part of *cluster.Node that a Gate uses.
type Node interface {
	ID() string
	Ready() error
	Stopping() bool
	HasCaughtUp() bool
}

// Roster is the part of *cluster.Roster that a Gate uses.
type Roster interface{ HasQuorum() bool }

// Requests is the part of *replication.Path that a Gate uses.
type Requests interface {
	ReadIndex(ctx context.Context) (uint64, error)
	CannotCatchUp(index uint64) error
	Staleness() time.Duration
}

// Ruler knows which series a node misses during an outage.
type Ruler interface {
	// MissesReceived reports whether a selector depends on samples up to maxt that senders cannot have
	// delivered to this node, provided that the node is not up to date.
	MissesReceived(ctx context.Context, selector labels.Selector, maxt int64) (bool, error)
}

// Config holds the dependencies and options of a Gate.
type Config struct {
	Options
	FSM      *fsm.FSM
	Node     Node
	Roster   Roster
	Requests Requests
	Ruler    Ruler
	// Island returns the notice of a node in island mode, or "".
	Island func() string
	// LastPod reports whether this node is the last pod of its cluster. It may be nil.
	LastPod func() bool
}

// Gate delays or refuses the requests for which this node's state is too old. Safe for concurrent
// use.
type Gate struct {
	cfg      Config
	id       string
	caughtUp atomic.Bool // whether the node has caught up at least once
}

// New returns a Gate.
func New(cfg Config) *Gate { return &Gate{cfg: cfg, id: cfg.Node.ID()} }

// DefaultLevel returns the consistency level of requests that do not specify one.
func (g *Gate) DefaultLevel() Level { return g.cfg.Level }
