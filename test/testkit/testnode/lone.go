// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package testnode

import (
	"context"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// Lone fakes the components of a node that is the only member of its cluster, and whose reports
// nobody reads. Its value is the node's ID.
type Lone string

// ID returns the ID of the node.
func (l Lone) ID() string { return string(l) }

// Leader returns the node itself.
func (l Lone) Leader() (string, bool) { return l.ID(), true }

// CurrentTerm returns 1.
func (Lone) CurrentTerm() uint64 { return 1 }

// Servers returns the node itself.
func (l Lone) Servers() []string { return []string{l.ID()} }

// Voters returns the node itself.
func (l Lone) Voters() []string { return l.Servers() }

// Members returns the node itself, without attributes.
func (l Lone) Members() []cluster.Member { return []cluster.Member{{ID: l.ID()}} }

// MembersChanged returns a channel that is never closed.
func (Lone) MembersChanged() <-chan struct{} { return nil }

// Reports returns no report.
func (Lone) Reports() map[string]peers.Report { return nil }

// Alive reports whether id is the node itself.
func (l Lone) Alive(id string) bool { return id == l.ID() }

// CrashedAt returns the zero time.
func (Lone) CrashedAt(string) time.Time { return time.Time{} }

// Machines reports a single machine.
func (Lone) Machines() (map[string]string, bool) { return nil, false }

// SharedAddresses returns no address.
func (Lone) SharedAddresses() []netip.Addr { return nil }

// OwnTimes accepts every timestamp.
func (Lone) OwnTimes() (oldest, newest time.Time) { return time.Time{}, time.UnixMilli(math.MaxInt64) }

// Ready returns nil.
func (Lone) Ready() error { return nil }

// PublishAttribute does nothing.
func (Lone) PublishAttribute(string, func() any) {}

// AddStatusField does nothing.
func (Lone) AddStatusField(string, func() any) {}

// AddHealthCheck does nothing.
func (Lone) AddHealthCheck(health.Reason, health.Check) {}

// HandlePeers does nothing.
func (Lone) HandlePeers(string, http.Handler) {}

// AskPeer fails, because there is no peer.
func (Lone) AskPeer(context.Context, string, string, string, http.Header, io.Reader) (*http.Response, error) {
	return nil, transport.ErrNoHandler
}

// NewQuarantine returns the Quarantine of a Lone node that has never crashed, so it admits all work.
func NewQuarantine(tb testing.TB) *quarantine.Quarantine {
	tb.Helper()
	l := Lone("n1")
	q := quarantine.New(quarantine.Options{Roster: l, RPC: l, Reporter: l, Dir: tb.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	tb.Cleanup(func() { require.NoError(tb, q.Stop()) })
	return q
}
