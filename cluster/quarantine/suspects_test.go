// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package quarantine

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// testCluster is a cluster whose nodes communicate in memory.
type testCluster struct {
	t  *testing.T
	mu sync.Mutex // Protects the fields below.
	up map[string]*testNode
	// delay is the latency of a request.
	delay time.Duration
	// crashed and changed stand for the member table.
	crashed map[string]time.Time
	changed chan struct{}
}

func (w *testCluster) CrashedAt(id string) time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.crashed[id]
}

func (w *testCluster) setCrashedAt(id string, at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.crashed[id] = at
	close(w.changed)
	w.changed = make(chan struct{})
}

func (n *testNode) MembersChanged() <-chan struct{} {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	return n.cluster.changed
}

// testNode is one run of a node.
type testNode struct {
	*Quarantine
	cluster *testCluster
	id      string
	dir     string
	mux     *http.ServeMux
	exited  context.Context // Canceled when the simulated process exits.
	crash   context.CancelFunc
	file    *InflightFile
}

func (n *testNode) CrashedAt(id string) time.Time { return n.cluster.CrashedAt(id) }

func (n *testNode) ID() string                           { return n.id }
func (n *testNode) AddStatusField(string, func() any)    {}
func (n *testNode) HandlePeers(p string, h http.Handler) { n.mux.Handle(p, h) }
func (n *testNode) Servers() (out []string) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	for id := range n.cluster.up {
		out = append(out, id)
	}
	return out
}

func (n *testNode) AskPeer(ctx context.Context, id, method, uri string, _ http.Header, body io.Reader) (*http.Response, error) {
	n.cluster.mu.Lock()
	to, delay := n.cluster.up[id], n.cluster.delay
	n.cluster.mu.Unlock()
	timeutil.Sleep(ctx, delay)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if to == nil || to.exited.Err() != nil || n.exited.Err() != nil {
		return nil, errors.New("connection refused")
	}
	r, w := io.Pipe()
	head := make(chan struct{})
	req := httptest.NewRequestWithContext(ctx, method, uri, body)
	code := http.StatusOK
	go func() {
		a := &pipeResponse{ResponseWriter: httptest.NewRecorder(), w: w, code: &code, flushed: sync.OnceFunc(func() { close(head) })}
		to.mux.ServeHTTP(a, req)
		a.flushed()
		_ = w.Close()
	}()
	context.AfterFunc(to.exited, func() { _ = w.CloseWithError(io.ErrUnexpectedEOF) })
	context.AfterFunc(ctx, func() { _ = w.CloseWithError(ctx.Err()) })
	select {
	case <-head:
		return &http.Response{StatusCode: code, Body: r}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

type pipeResponse struct {
	http.ResponseWriter
	w       *io.PipeWriter
	code    *int
	flushed func()
}

func (a *pipeResponse) SetReadDeadline(time.Time) error { return nil }
func (a *pipeResponse) WriteHeader(code int)            { *a.code = code }
func (a *pipeResponse) FlushError() error               { a.flushed(); return nil }
func (a *pipeResponse) Write(b []byte) (int, error)     { a.flushed(); return a.w.Write(b) }

// start starts a node, reusing the directory of its previous run.
func (w *testCluster) start(id string) *testNode {
	n := &testNode{cluster: w, id: id, dir: filepath.Join(w.t.TempDir()), mux: http.NewServeMux()}
	w.mu.Lock()
	if old := w.up[id]; old != nil {
		n.dir = old.dir
	}
	w.mu.Unlock()
	var exit context.CancelFunc
	n.exited, exit = context.WithCancel(w.t.Context())
	n.crash = func() {
		exit()
		if n.ctx.Err() == nil { // The proof arrives a little later than the broken connection.
			time.AfterFunc(100*time.Microsecond, func() { w.setCrashedAt(id, time.Now()) })
		}
		// Stop writing files, but only once the shutdown notice can no longer be delivered.
		time.AfterFunc(time.Millisecond, n.cancel)
	}
	file, last := OpenInflight(filepath.Join(n.dir, "work.active"), func(err error) { require.NoError(w.t, err) })
	n.file = file
	n.Quarantine = New(Options{
		Roster: n, RPC: n, Reporter: n, Dir: n.dir, File: file, Last: last, Logger: slog.New(slog.DiscardHandler),
		Registerer: prometheus.NewRegistry(),
	})
	w.mu.Lock()
	w.up[id] = n
	w.mu.Unlock()
	n.Start()
	w.t.Cleanup(func() { _ = n.Stop() })
	return n
}

// try runs a read. If deadly is true, the node crashes while running it.
func (n *testNode) try(name string, deadly bool) error {
	end, err := n.Begin(n.exited, Read, name)
	if err != nil {
		return err
	}
	if deadly {
		n.crash()
		return nil
	}
	end()
	return nil
}

func withCluster(t *testing.T, f func(t *testing.T, w *testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		f(t, &testCluster{t: t, up: map[string]*testNode{}, crashed: map[string]time.Time{}, changed: make(chan struct{})})
	})
}

func startThree(w *testCluster) (a, b, c *testNode) {
	a, b, c = w.start("a"), w.start("b"), w.start("c")
	time.Sleep(3 * time.Second)
	return a, b, c
}

func TestQueryOfDeathSparesThirdNode(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		a, b, c := startThree(w)
		require.NoError(t, c.try("bad", false), "the query succeeded once before")
		require.NoError(t, a.try("bad", true))
		require.NoError(t, b.try("bad", true))
		require.ErrorIs(t, c.try("bad", true), ErrQuarantined, "the quarantine must apply before any node has restarted")
		require.NoError(t, c.try("good", false))

		// Both nodes restart and enforce the quarantine too.
		a, b = w.start("a"), w.start("b")
		time.Sleep(3 * time.Second)
		for _, n := range []*testNode{a, b, c} {
			require.ErrorContains(t, n.try("bad", true), "and then node")
			require.NoError(t, n.try("good", false))
		}
		require.Len(t, c.List(), 1)

		// After the quarantine, one node tries the query while the others wait.
		time.Sleep(crashWindow)
		end, err := b.Begin(t.Context(), Read, "bad")
		require.NoError(t, err)
		require.ErrorContains(t, c.try("bad", true), "another node is trying it")
		b.crash()
		synctest.Wait()
		require.ErrorIs(t, c.try("bad", true), ErrQuarantined)
		time.Sleep(crashWindow + time.Minute)
		require.ErrorIs(t, a.try("bad", true), ErrQuarantined, "the second quarantine must be longer")
		end()
	})
}

func TestAnnouncementsReachSlowNodes(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		slow := func(d time.Duration) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.delay = d
		}
		a, b, c := startThree(w)
		slow(2 * announceTimeout)
		for _, n := range []*testNode{a, b} {
			start := time.Now()
			_, err := n.Begin(n.exited, Read, "bad")
			require.NoError(t, err)
			require.LessOrEqual(t, time.Since(start), announceTimeout, "work must not wait longer than announceTimeout")
			time.Sleep(10 * announceTimeout) // The query takes a while to crash the node.
			n.crash()
			// Slow nodes are not waited for, so give the peers time to notice the crash.
			time.Sleep(time.Millisecond)
		}
		require.ErrorIs(t, c.try("bad", true), ErrQuarantined)

		a, b = w.start("a"), w.start("b")
		_, err := a.Begin(a.exited, Read, "good")
		require.NoError(t, err)
		slow(0)
		time.Sleep(time.Second) // The peers respond in time again.
		require.NoError(t, a.try("worse", true))
		require.NoError(t, b.try("worse", true))
		require.ErrorIs(t, c.try("worse", true), ErrQuarantined)
	})
}

func TestConcurrentQueryOfDeath(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		a, b, c := startThree(w)
		var wg sync.WaitGroup
		for _, n := range []*testNode{a, b, c} {
			for range 3 {
				wg.Go(func() { _ = n.try("bad", true) })
			}
		}
		wg.Wait()
		dead := slices.DeleteFunc([]*testNode{a, b, c}, func(n *testNode) bool { return n.exited.Err() == nil })
		require.Len(t, dead, 2)
	})
}

func TestCleanShutdownIsNotACrash(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		a, b, c := startThree(w)
		for _, n := range []*testNode{a, b} {
			_, err := n.Begin(t.Context(), Read, "long")
			require.NoError(t, err)
			require.NoError(t, n.Stop())
			synctest.Wait()
			require.NoError(t, n.file.Close())
			n.crash()
			time.Sleep(time.Second)
		}
		require.NoError(t, c.try("long", false))
	})
}

// Frequent work is running whenever a node is killed, and must not be blamed.
func TestFrequentWorkIsNotBlamed(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		startThree(w)
		for _, id := range []string{"a", "b", "c", "a", "b"} {
			n := w.up[id]
			require.NoError(t, n.try("usual", false))
			_, err := n.Begin(t.Context(), Read, "usual")
			require.NoError(t, err)
			n.crash()
			time.Sleep(time.Second)
			w.start(id)
			time.Sleep(3 * time.Second)
		}
	})
}

// Known work needs no messages, and new work waits for a hung peer only once.
func TestAnnouncementLatency(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		a, b, _ := startThree(w)
		start := time.Now()
		require.NoError(t, a.try("usual", false))
		require.NoError(t, a.try("usual", false))
		require.Zero(t, time.Since(start))
		b.mux = http.NewServeMux()
		b.HandlePeers("/", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
		require.NoError(t, a.try("new", false))
		require.Equal(t, announceTimeout, time.Since(start))
		require.NoError(t, a.try("newer", false))
		require.Equal(t, announceTimeout, time.Since(start))
	})
}
