// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package suspects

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

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/util/active"
)

// world is a cluster whose nodes reach each other without a network.
type world struct {
	t  *testing.T
	mu sync.Mutex // protects the following
	up map[string]*life
	// delay is how long a question is on its way.
	delay time.Duration
}

// life is one run of a node.
type life struct {
	*Suspects
	world *world
	id    string
	dir   string
	mux   *http.ServeMux
	gone  context.Context // the process has ended
	die   context.CancelFunc
	file  *active.File
}

func (l *life) ID() string                           { return l.id }
func (l *life) MembersChanged() <-chan struct{}      { return nil }
func (l *life) Show(string, func() any)              {}
func (l *life) HandlePeers(p string, h http.Handler) { l.mux.Handle(p, h) }
func (l *life) Servers() (out []string) {
	l.world.mu.Lock()
	defer l.world.mu.Unlock()
	for id := range l.world.up {
		out = append(out, id)
	}
	return out
}

func (l *life) AskPeer(ctx context.Context, id, method, uri string, _ http.Header, body io.Reader) (*http.Response, error) {
	l.world.mu.Lock()
	to, delay := l.world.up[id], l.world.delay
	l.world.mu.Unlock()
	if cluster.Sleep(ctx, delay); ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if to == nil || to.gone.Err() != nil || l.gone.Err() != nil {
		return nil, errors.New("connection refused")
	}
	r, w := io.Pipe()
	head := make(chan struct{})
	req := httptest.NewRequestWithContext(ctx, method, uri, body)
	code := http.StatusOK
	go func() {
		a := &answer{ResponseWriter: httptest.NewRecorder(), w: w, code: &code, flushed: sync.OnceFunc(func() { close(head) })}
		to.mux.ServeHTTP(a, req)
		a.flushed()
		_ = w.Close()
	}()
	context.AfterFunc(to.gone, func() { _ = w.CloseWithError(io.ErrUnexpectedEOF) })
	context.AfterFunc(ctx, func() { _ = w.CloseWithError(ctx.Err()) })
	select {
	case <-head:
		return &http.Response{StatusCode: code, Body: r}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

type answer struct {
	http.ResponseWriter
	w       *io.PipeWriter
	code    *int
	flushed func()
}

func (a *answer) SetReadDeadline(time.Time) error { return nil }
func (a *answer) WriteHeader(code int)            { *a.code = code }
func (a *answer) FlushError() error               { a.flushed(); return nil }
func (a *answer) Write(b []byte) (int, error)     { a.flushed(); return a.w.Write(b) }

// start lets a node begin, with what its former run has left.
func (w *world) start(id string) *life {
	l := &life{world: w, id: id, dir: filepath.Join(w.t.TempDir()), mux: http.NewServeMux()}
	w.mu.Lock()
	if old := w.up[id]; old != nil {
		l.dir = old.dir
	}
	w.mu.Unlock()
	l.gone, l.die = context.WithCancel(w.t.Context())
	file, last, err := active.Open(filepath.Join(l.dir, "work.active"))
	require.NoError(w.t, err)
	l.file = file
	l.Suspects = New(Options{Cluster: l, Dir: l.dir, File: file, Last: last, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()})
	w.mu.Lock()
	w.up[id] = l
	w.mu.Unlock()
	l.Start()
	w.t.Cleanup(func() { _ = l.Stop() })
	return l
}

// try begins work, of which the node dies if it is deadly.
func (l *life) try(name string, deadly bool) error {
	end, err := l.Begin(l.gone, Read, name)
	if err != nil {
		return err
	}
	if deadly {
		l.die()
		return nil
	}
	end()
	return nil
}

func inWorld(t *testing.T, f func(t *testing.T, w *world)) {
	synctest.Test(t, func(t *testing.T) { f(t, &world{t: t, up: map[string]*life{}}) })
}

func three(w *world) (a, b, c *life) {
	a, b, c = w.start("a"), w.start("b"), w.start("c")
	time.Sleep(3 * time.Second)
	return a, b, c
}

func TestBalancerBringsNoQueryToTheThirdNode(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := three(w)
		require.NoError(t, c.try("bad", false), "it was harmless once")
		require.NoError(t, a.try("bad", true))
		require.NoError(t, b.try("bad", true))
		require.ErrorIs(t, c.try("bad", true), ErrHeld, "nobody has started again yet")
		require.NoError(t, c.try("good", false))

		// Both start again, and know it too.
		a, b = w.start("a"), w.start("b")
		time.Sleep(3 * time.Second)
		for _, l := range []*life{a, b, c} {
			require.ErrorContains(t, l.try("bad", true), "and then node")
			require.NoError(t, l.try("good", false))
		}
		require.Len(t, c.heldNow(time.Now()), 1)

		// Then one of them tries it while the others wait.
		time.Sleep(together)
		end, err := b.Begin(t.Context(), Read, "bad")
		require.NoError(t, err)
		require.ErrorContains(t, c.try("bad", true), "another node is trying it")
		b.die()
		synctest.Wait()
		require.ErrorIs(t, c.try("bad", true), ErrHeld)
		time.Sleep(together + time.Minute)
		require.ErrorIs(t, a.try("bad", true), ErrHeld, "longer than before")
		end()
	})
}

func TestSlowNodesHearOfIt(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		slow := func(d time.Duration) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.delay = d
		}
		a, b, c := three(w)
		slow(2 * heardIn)
		for _, l := range []*life{a, b} {
			start := time.Now()
			_, err := l.Begin(l.gone, Read, "bad")
			require.NoError(t, err)
			require.LessOrEqual(t, time.Since(start), heardIn, "nobody waits for longer")
			time.Sleep(10 * heardIn) // it kills slowly
			l.die()
			time.Sleep(time.Millisecond) // nobody waits for a slow node, so not for a dying one either
		}
		require.ErrorIs(t, c.try("bad", true), ErrHeld)

		a, b = w.start("a"), w.start("b")
		_, err := a.Begin(a.gone, Read, "good")
		require.NoError(t, err)
		slow(0)
		time.Sleep(time.Second) // then the others are waited for again
		require.NoError(t, a.try("worse", true))
		require.NoError(t, b.try("worse", true))
		require.ErrorIs(t, c.try("worse", true), ErrHeld)
	})
}

func TestAllAtOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := three(w)
		var wg sync.WaitGroup
		for _, l := range []*life{a, b, c} {
			for range 3 {
				wg.Go(func() { _ = l.try("bad", true) })
			}
		}
		wg.Wait()
		dead := slices.DeleteFunc([]*life{a, b, c}, func(l *life) bool { return l.gone.Err() == nil })
		require.Len(t, dead, 2)
	})
}

func TestOrderlyEndsAreNoSuspicion(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := three(w)
		for _, l := range []*life{a, b} {
			_, err := l.Begin(t.Context(), Read, "long")
			require.NoError(t, err)
			require.NoError(t, l.Stop())
			synctest.Wait()
			require.NoError(t, l.file.Close())
			l.die()
			time.Sleep(time.Second)
		}
		require.NoError(t, c.try("long", false))
	})
}

// What runs all the time is under way whenever a node is killed.
func TestUsualWorkIsInnocent(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		three(w)
		for _, id := range []string{"a", "b", "c", "a", "b"} {
			l := w.up[id]
			require.NoError(t, l.try("usual", false))
			_, err := l.Begin(t.Context(), Read, "usual")
			require.NoError(t, err)
			l.die()
			time.Sleep(time.Second)
			w.start(id)
			time.Sleep(3 * time.Second)
		}
	})
}

// Known work costs no message, and new one does not wait for a node that hangs.
func TestWhatItCosts(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, _ := three(w)
		start := time.Now()
		require.NoError(t, a.try("usual", false))
		require.NoError(t, a.try("usual", false))
		require.Zero(t, time.Since(start))
		b.mux = http.NewServeMux()
		b.HandlePeers("/", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
		require.NoError(t, a.try("new", false))
		require.Equal(t, heardIn, time.Since(start))
		require.NoError(t, a.try("newer", false))
		require.Equal(t, heardIn, time.Since(start))
	})
}
