// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/solo"
)

// deltaCluster is three receivers that share a state machine. Node 0 is the first leader.
type deltaCluster struct {
	*solo.Node
	nodes     [3]*receiver
	handlers  [3]http.Handler // registered by HandlePeers
	leader    atomic.Int32
	forwarded atomic.Int32
	elected   atomic.Pointer[chan struct{}] // closed at the next election

	// onSums, if set, runs before the next fenced entry is applied. An error fails the proposal.
	onSums func(data []byte) error
	// pending, if set, is applied before the next entry.
	pending []byte
	// overloaded rejects the entries to which backpressure applies.
	overloaded bool
}

// newDeltaCluster applies change, which may be nil, to the configuration of node 0.
func newDeltaCluster(t *testing.T, s entry.Settings, change func(*remotewrite.Config)) *deltaCluster {
	c := &deltaCluster{Node: solo.New(t, s, storage.Options{})}
	c.elected.Store(new(make(chan struct{})))
	for i := range c.nodes {
		c.nodes[i] = newReceiver(t, func(cfg *remotewrite.Config) {
			cfg.FSM, cfg.Proposer, cfg.RPC, cfg.Leader = c.FSM, c, deltaPeer{c, i}, deltaPeer{c, i}
			cfg.NodeID, cfg.ConvertDelta = strconv.Itoa(i), true
			if i == 0 && change != nil {
				change(cfg)
			}
		})
		c.nodes[i].Node = c.Node
	}
	return c
}

func (c *deltaCluster) elect(node int32) {
	c.leader.Store(node)
	c.NextTerm()
	close(*c.elected.Swap(new(make(chan struct{}))))
}

func (c *deltaCluster) ProposeWith(ctx context.Context, data []byte, mode entry.Mode) (fsm.Result, error) {
	if pending := c.pending; pending != nil {
		c.pending = nil
		if _, err := c.Node.ProposeWith(ctx, pending, mode); err != nil {
			return fsm.Result{}, err
		}
	}
	if c.overloaded && entry.IsExternalAppend(data) {
		return fsm.Result{}, cluster.ErrOverloaded
	}
	if hook := c.onSums; hook != nil && !entry.IsExternalAppend(data) {
		c.onSums = nil
		if err := hook(data); err != nil {
			return fsm.Result{}, err
		}
	}
	return c.Node.ProposeWith(ctx, data, mode)
}

// send sends a delta of the counter a_total to a node.
func (c *deltaCluster) send(t *testing.T, node int, ms int64, v float64) response {
	m := newResource()
	m.delta("a", ms-1, ms, v)
	return c.nodes[node].export(t, m.md, typeV1)
}

// sums returns the samples of a_total as "time value" pairs.
func (c *deltaCluster) sums(t *testing.T) (sums []string) {
	for line := range strings.SplitSeq(c.nodes[0].dump(t), "\n") {
		if sample, ok := strings.CutPrefix(line, `{__name__="a_total"} `); ok {
			sums = append(sums, sample)
		}
	}
	return sums
}

// deltaPeer is one node's view of a deltaCluster.
type deltaPeer struct {
	c    *deltaCluster
	node int
}

func (p deltaPeer) MembersChanged() <-chan struct{} { return *p.c.elected.Load() }

func (p deltaPeer) Leader() (string, bool) { return strconv.Itoa(int(p.c.leader.Load())), true }

func (p deltaPeer) HandlePeers(_ string, h http.Handler) { p.c.handlers[p.node] = h }

func (p deltaPeer) AskPeer(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error) {
	p.c.forwarded.Add(1)
	r, w := httptest.NewRequestWithContext(ctx, method, uri, body), httptest.NewRecorder()
	r.Header = header
	p.c.handlers[id[0]-'0'].ServeHTTP(w, r)
	return w.Result(), ctx.Err()
}

func TestDeltasThroughAnyNodeAndLeader(t *testing.T) {
	c := newDeltaCluster(t, entry.Settings{}, nil)
	for i, leader := range []int32{0, 0, 1, 1, 0, 0} {
		c.elect(leader)
		c.send(t, i%3, int64(i), 2).accepted(t)
		c.send(t, (i+1)%3, int64(i/2), 2).accepted(t) // A retry.
	}
	require.Equal(t, []string{"0 2", "1 4", "2 6", "3 8", "4 10", "5 12"}, c.sums(t))
}

// The leader is paused after it has read the sum. The sum has changed when the leader resumes.
func TestDeltasOfDeposedLeader(t *testing.T) {
	for node := range 3 {
		c := newDeltaCluster(t, entry.Settings{}, nil)
		c.send(t, node, 0, 100).accepted(t)
		c.onSums = func([]byte) error {
			c.elect(1)
			c.send(t, 2, 1, 10).accepted(t)
			return nil
		}
		c.send(t, node, 2, 1).accepted(t)
		require.Equal(t, []string{"0 100", "1 110", "2 111"}, c.sums(t))
	}
}

// The leader freezes after it has committed a forwarded request.
func TestDeltasWithoutResponseFromLeader(t *testing.T) {
	c := newDeltaCluster(t, entry.Settings{}, nil)
	c.send(t, 2, 0, 100).accepted(t)
	serve := c.handlers[0]
	c.handlers[0] = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		serve.ServeHTTP(w, r)
		c.elect(1)
		<-r.Context().Done()
	})
	c.send(t, 2, 1, 10).accepted(t)
	c.send(t, 2, 2, 1).accepted(t)
	require.Equal(t, []string{"0 100", "1 110", "2 111"}, c.sums(t))
}

func TestDeltasAfterFailedCommit(t *testing.T) {
	for name, tc := range map[string]struct{ appliedLater, retried bool }{
		"lost and retried":          {retried: true},
		"applied later":             {appliedLater: true},
		"applied later and retried": {appliedLater: true, retried: true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDeltaCluster(t, entry.Settings{}, nil)
			c.send(t, 0, 0, 100).accepted(t)
			c.onSums = func(data []byte) error {
				if tc.appliedLater {
					c.pending = data
				}
				return errors.New("timeout")
			}
			require.Equal(t, 503, c.send(t, 1, 1, 10).code)
			if tc.retried {
				c.send(t, 2, 1, 10).accepted(t)
			}
			c.send(t, 0, 2, 1).accepted(t)
			require.Equal(t, []string{"0 100", "1 110", "2 111"}, c.sums(t))
		})
	}
}

// A delta that is overtaken is rejected. All others must be counted exactly once.
func TestConcurrentDeltas(t *testing.T) {
	c := newDeltaCluster(t, entry.Settings{}, nil)
	codes := make([]int, 600)
	var next atomic.Int64
	var senders sync.WaitGroup
	for sender := range 6 {
		senders.Go(func() {
			for range len(codes) / 6 {
				ms := next.Add(1) - 1
				codes[ms] = c.send(t, sender%3, ms, 1).code
			}
		})
	}
	senders.Wait()
	var want []string
	for ms, code := range codes {
		require.Contains(t, []int{200, 400}, code)
		if code == 200 {
			want = append(want, strconv.Itoa(ms)+" "+strconv.Itoa(len(want)+1))
		}
	}
	require.NotEmpty(t, want)
	require.Equal(t, want, c.sums(t))
}

// The leader has a lower size limit than the other nodes, and lacks the feature flag.
func TestForwardedDeltaResponses(t *testing.T) {
	for _, contentType := range []string{typeV1, typeJSON} {
		c := newDeltaCluster(t, entry.Settings{}, func(cfg *remotewrite.Config) { cfg.ConvertDelta, cfg.MaxBodyBytes = false, 2000 })
		m := newResource()
		m.gauge("g", 0, 1)
		c.nodes[1].export(t, m.md, contentType).accepted(t)
		require.Zero(t, c.forwarded.Load(), "a request without deltas must not be forwarded")

		m.delta("a", 0, 1, 5)
		m.delta("a", 1, 3600e3, 7)
		a := c.nodes[1].export(t, m.md, contentType)
		rejected, why := a.partial(t)
		require.Equal(t, 1, rejected)
		require.Contains(t, why, "too far in the future")
		require.Equal(t, contentType, a.header.Get("Content-Type"))
		require.Equal(t, "1", a.header.Get("X-Deucalion-Node"))
		require.NotEmpty(t, a.header.Get("X-Deucalion-Index"))

		require.Equal(t, 400, c.send(t, 0, 2, 1).code, "a node without the flag")
		require.Equal(t, 400, c.send(t, 1, 1, 6).code, "another value at the same time is no retry")
		m.delta(strings.Repeat("b", 2000), 0, 1, 1)
		require.Equal(t, 413, c.nodes[1].export(t, m.md, contentType).code)
		c.overloaded = true
		a = c.send(t, 1, 2, 1)
		require.Equal(t, 503, a.code)
		require.Equal(t, "1", a.header.Get("Retry-After"))
		require.Equal(t, []string{"1 5"}, c.sums(t))
	}
}
