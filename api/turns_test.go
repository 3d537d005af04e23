// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/query"
)

func withOneCPU(c *api.Config) *query.Engine {
	engine := query.New(engineOptions(c.Parser), query.Options{Budget: c.Budget, CPUs: func() int { return 1 }})
	c.Engine = engine
	return engine
}

func TestListsTakeTurnsWithQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var engine *query.Engine
		i := newInstance(t, func(c *api.Config) { engine = withOneCPU(c) })
		for _, path := range []string{"/api/v1/targets", "/api/v1/targets/metadata", "/api/v1/rules", "/api/v1/alerts"} {
			ctx, query := engine.Schedule(t.Context(), nil)
			query.Yield(ctx)
			codes := make(chan int, 2)
			go func() { codes <- i.get(path).code }()
			go func() {
				resp, _ := i.AskPeer(t.Context(), i.ID(), http.MethodGet, path, nil, nil)
				defer resp.Body.Close()
				codes <- resp.StatusCode
			}()
			synctest.Wait()
			require.Empty(t, codes, path)
			query.End()
			require.Equal(t, []int{http.StatusOK, http.StatusOK}, []int{<-codes, <-codes}, path)
		}
	})
}

func TestManyListsQueue(t *testing.T) {
	for path, want := range map[string]int64{"/api/v1/targets": 3, "/api/v1/rules": 2} {
		synctest.Test(t, func(t *testing.T) {
			var started atomic.Int64
			build := func() {
				started.Add(1)
				time.Sleep(2 * time.Second)
			}
			i := newInstance(t, func(c *api.Config) {
				withOneCPU(c)
				c.Ruler = &fakeRuler{hook: build}
				c.Cluster = clusterOf(fakePeers{c.Cluster.Node.(*node), map[string]http.HandlerFunc{"b": func(w http.ResponseWriter, r *http.Request) {
					build()
					respondWith(map[string]string{path: "{}"})(w, r)
				}}})
			})
			var clients sync.WaitGroup
			for range 50 {
				clients.Go(func() {
					got := i.get(path)
					assert.Equal(t, http.StatusOK, got.code)
					assert.NotContains(t, got.text, "warnings")
				})
			}
			time.Sleep(time.Second)
			assert.Equal(t, want, started.Load())
			if path == "/api/v1/targets" {
				start := time.Now()
				i.get(path + "?countsOnly=true")
				assert.Equal(t, 2*time.Second, time.Since(start), "counts do not wait for complete lists")
			}
			clients.Wait()
		})
	}
}

type slowListClient struct{ http.ResponseWriter }

func (slowListClient) Write(p []byte) (int, error) {
	time.Sleep(10 * time.Second)
	return len(p), nil
}

func TestSlowClientsDoNotDelayLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := newInstance(t, func(c *api.Config) { withOneCPU(c) })
		var clients sync.WaitGroup
		defer clients.Wait()
		for range 10 {
			clients.Go(func() {
				i.handler.ServeHTTP(slowListClient{httptest.NewRecorder()}, httptest.NewRequest(http.MethodGet, "/api/v1/targets", nil))
			})
		}
		synctest.Wait()
		start := time.Now()
		require.Equal(t, http.StatusOK, i.get("/api/v1/targets").code)
		require.Less(t, time.Since(start), 50*time.Millisecond)
	})
}
