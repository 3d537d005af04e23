// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package startup

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/internal/progress"
)

func TestOnlyHealthChecksDoNotWaitForTheStart(t *testing.T) {
	for path, want := range map[string]time.Duration{"/-/healthy": 0, "/-/ready": 0, "/api/v1/query": Hold} {
		synctest.Test(t, func(t *testing.T) {
			ctx, tracker := progress.Track(t.Context())
			s := NewHandler(tracker, &api.Starting{Site: api.SiteOptions{RoutePrefix: "/"}})
			began := time.Now()
			s.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil))
			require.Equal(t, want, time.Since(began), path)
		})
	}
}

func TestStartIsHealthyUntilItStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, tracker := progress.Track(t.Context())
		s := NewHandler(tracker, &api.Starting{
			Site: api.SiteOptions{RoutePrefix: "/"}, PassProbe: func(context.Context) bool { return true },
		})
		var log bytes.Buffer
		go s.Watch(ctx, slog.New(slog.NewTextHandler(&log, nil)))
		get := func(path, agent string) *httptest.ResponseRecorder {
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil)
			r.Header.Set("User-Agent", agent)
			s.ServeHTTP(w, r)
			return w
		}
		step := progress.Begin(ctx, "Opening blocks", 10, "blocks")
		for range 5 {
			time.Sleep(maxStartStall / 2)
			step.Add(1)
			require.Equal(t, http.StatusOK, get("/-/healthy", "").Code)
		}
		ready := get("/-/ready", "")
		require.Equal(t, http.StatusServiceUnavailable, ready.Code)
		require.Equal(t, "Deucalion Server is starting. Opening blocks: 5 of 10 blocks, about 2h30m0s left.\n", ready.Body.String())
		require.Contains(t, ready.Header().Get("X-Deucalion-Starting"), `"ticks":5`)
		require.Equal(t, http.StatusOK, get("/-/ready", "kube-probe/1.34").Code)

		time.Sleep(maxStartStall + time.Minute)
		stalled := get("/-/healthy", "")
		require.Equal(t, http.StatusServiceUnavailable, stalled.Code)
		require.Contains(t, stalled.Body.String(), "no progress for 1h")

		synctest.Wait()
		s.Finish(http.NotFoundHandler())
		require.Equal(t, http.StatusNotFound, get("/-/healthy", "").Code)
		require.Contains(t, log.String(), "Opening blocks: 4 of 10 blocks")
		require.Contains(t, log.String(), "The start makes no progress")
	})
}
