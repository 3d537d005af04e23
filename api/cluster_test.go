// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/test/testkit/solo"
)

// node is a single-node api.Cluster. Tests inject failures with Set.
type node struct {
	*solo.Node
	t *testing.T

	mu       sync.Mutex // Protects the fields below.
	state    state
	asked    http.Handler          // Registered by HandlePeers and called by AskPeer.
	fields   map[string]func() any // Registered by AddStatusField.
	caughtUp bool                  // Whether Ready has ever succeeded.
	changed  chan struct{}         // Closed by Set. Nil while nobody waits.
}

// state controls the behavior of a node.
type state struct {
	ProposeErr, ReadIndexErr, ReadyErr, AwaitErr, DigestErr, ImportErr, MembershipErr, RecoveringErr error
	// The index in the report that Import returns.
	ImportIndex uint64
	Staleness   time.Duration
	// How far the wall clock is from the trusted time.
	ClockOffset time.Duration
	// The IDs of unreachable members.
	Away     []string
	NoLeader bool
	NoQuorum bool
	// The result of HeldUpgrade.
	Held *raftnode.HeldUpgrade
	// The result of Leaderless.
	LeaderlessErr error
	// The result of CannotCatchUp, together with LeaderlessErr.
	CatchUpErr error
	// Makes Nodes panic.
	Panic bool
}

// Set replaces the state of the node.
func (n *node) Set(s state) {
	n.Fail(s.ProposeErr)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.state = s
	if n.changed != nil {
		close(n.changed)
		n.changed = nil
	}
}

// MembersChanged returns a channel that the next Set closes.
func (n *node) MembersChanged() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.changed == nil {
		n.changed = make(chan struct{})
	}
	return n.changed
}

func (n *node) now() state {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state
}

// ReadIndex returns the latest index and state.ReadIndexErr.
func (n *node) ReadIndex(ctx context.Context) (uint64, error) {
	index, err := n.Node.ReadIndex(ctx)
	return index, errors.Join(err, n.now().ReadIndexErr)
}

// Staleness returns state.Staleness.
func (n *node) Staleness() time.Duration { return n.now().Staleness }

// Newest returns bounds that are state.ClockOffset apart.
func (n *node) Newest() (sure, never time.Time) {
	by, now := n.now().ClockOffset, time.Now().Add(peers.MaxAhead)
	return now.Add(min(by, 0)), now.Add(max(by, 0))
}

// Ready returns state.ReadyErr.
func (n *node) Ready() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.caughtUp = n.caughtUp || n.state.ReadyErr == nil
	return n.state.ReadyErr
}

// HasCaughtUp reports whether the node is ready, or has been found ready before.
func (n *node) HasCaughtUp() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.caughtUp || n.state.ReadyErr == nil
}

func (n *node) Removed() error { return nil }

func (n *node) Stopping() bool { return errors.Is(n.now().ReadyErr, cluster.ErrStopped) }

func (n *node) Servers() []string { return append([]string{n.ID()}, n.now().Away...) }

func (n *node) Agreement() *rollout.Registry { return rollout.NewRegistry(n.ID()) }

func (n *node) HeldUpgrade() *raftnode.HeldUpgrade { return n.now().Held }

// ConfirmUpgrade reports a confirmation at index 7 without changing anything.
func (n *node) ConfirmUpgrade(context.Context) (protocol.UpgradeConfirmation, error) {
	return protocol.UpgradeConfirmation{Index: 7}, n.now().MembershipErr
}

// AddStatusField stores value for Nodes.
func (n *node) AddStatusField(name string, value func() any) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.fields == nil {
		n.fields = map[string]func() any{}
	}
	n.fields[name] = value
}

func (n *node) statusFields() map[string]json.RawMessage {
	n.mu.Lock()
	defer n.mu.Unlock()
	encoded := map[string]json.RawMessage{}
	for name, value := range n.fields {
		encoded[name], _ = json.Marshal(value())
	}
	return encoded
}

func (n *node) Recovering() error { return n.now().RecoveringErr }

func (n *node) Leaderless() error { return n.now().LeaderlessErr }

func (n *node) CannotCatchUp(uint64) error { return errors.Join(n.now().CatchUpErr, n.Leaderless()) }

func (n *node) HasQuorum() bool { return !n.now().NoQuorum }

// Leader returns this node, unless state.NoLeader is set.
func (n *node) Leader() (string, bool) {
	if n.now().NoLeader {
		return "", false
	}
	return n.ID(), true
}

// Nodes returns this node and the members in state.Away.
func (n *node) PollMembers(context.Context) []peers.Status {
	if n.now().Panic {
		panic("on request")
	}
	index, _ := n.FSM.Applied()
	nodes := []peers.Status{{
		ID: n.ID(), Role: peers.RoleLeader, Voter: true, Alive: true,
		Report: peers.Report{AppliedIndex: index, CommitIndex: index, Told: n.statusFields()},
	}}
	for _, id := range n.now().Away {
		nodes = append(nodes, peers.Status{ID: id, Role: peers.RoleUnreachable, Voter: true})
	}
	return nodes
}

// AwaitAll waits for this node.
func (n *node) AwaitAll(ctx context.Context, index uint64, task string) (away []string, err error) {
	s := n.now()
	if s.AwaitErr != nil {
		return nil, s.AwaitErr
	}
	if err := n.FSM.Wait(ctx, index); err != nil || task == "" {
		return s.Away, err
	}
	return s.Away, n.FSM.WaitTask(ctx, task)
}

// Digest runs a consistency check, whose result is always equal because there is one node.
func (n *node) Digest(ctx context.Context, ranges []entry.TimeRange) (*protocol.DigestReport, error) {
	if err := n.now().DigestErr; err != nil {
		return nil, err
	}
	r, err := n.Propose(ctx, entry.EncodeDigest(entry.Digest{ID: "d", Hurry: true, Ranges: ranges}))
	if err != nil {
		return nil, err
	}
	d, err := n.FSM.WaitDigest(ctx, "d")
	return &protocol.DigestReport{
		ID: "d", Index: r.Index, Ranges: ranges, Result: consistency.Equal, Nodes: []protocol.DigestNode{{ID: n.ID(), Result: &d}},
	}, err
}

// Members returns this node.
func (n *node) Members() []cluster.Member { return []cluster.Member{{ID: n.ID()}} }

// HandlePeers stores h for AskPeer.
func (n *node) HandlePeers(_ string, h http.Handler) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.asked = h
}

// AskPeer calls the stored handler directly. Requests to other nodes fail.
func (n *node) AskPeer(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error) {
	if id != n.ID() {
		return nil, errors.New("no response")
	}
	req := httptest.NewRequestWithContext(ctx, method, uri, body)
	for name, values := range header {
		req.Header[name] = values
	}
	n.mu.Lock()
	h := n.asked
	n.mu.Unlock()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, req)
	return w.Result(), nil
}

// TransferLeadership only returns state.MembershipErr.
func (n *node) TransferLeadership(context.Context, string) error { return n.now().MembershipErr }

// RemovePeer reports a removal at index 7 without changing anything.
func (n *node) RemovePeer(context.Context, string) (*protocol.Removal, error) {
	if err := n.now().MembershipErr; err != nil {
		return nil, err
	}
	return &protocol.Removal{Index: 7, Voters: []string{n.ID()}, Running: true}, nil
}

// ForceRemovePeer is like RemovePeer, and reports a released setting.
func (n *node) ForceRemovePeer(ctx context.Context, id string) (*protocol.Removal, error) {
	removal, err := n.RemovePeer(ctx, id)
	if err == nil {
		removal.Released = []string{"rule_files"}
	}
	return removal, err
}

// Import accepts any body and reports its size in bytes as the number of samples.
func (n *node) Import(_ context.Context, _ imports.Options, tarball io.Reader) (*imports.Report, error) {
	size, err := io.Copy(io.Discard, tarball)
	if err != nil {
		return nil, err
	}
	s := n.now()
	return &imports.Report{Index: s.ImportIndex, Samples: uint64(size), Duplicates: 1}, s.ImportErr
}

// ImportBlocks accepts any blocks without reading them.
func (n *node) ImportBlocks(context.Context, imports.Options, ...string) (*imports.Report, error) {
	s := n.now()
	return &imports.Report{Index: s.ImportIndex}, s.ImportErr
}

// Retention reports no limits.
func (*node) Retention() imports.Retention { return imports.Retention{} }

func (*node) Limits(imports.Choice) imports.Limits { return imports.Limits{} }

// Export writes the samples of source into a block in a temporary directory.
func (n *node) Export(ctx context.Context, source storage.Queryable, m tsdb.BlockMeta) (string, tsdb.BlockMeta, error) {
	q, err := source.Querier(m.MinTime, m.MaxTime-1)
	require.NoError(n.t, err)
	defer q.Close()
	dir, all := filepath.Join(n.t.TempDir(), "block"), labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".*")
	m, err = blocks.Write(ctx, dir, m, func() storage.SeriesSet { return q.Select(ctx, true, nil, all) })
	return dir, m, err
}
