// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

func TestEmbeddedNodeHasLimitsAndVersion(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(memory.Unlimited))
	var ports freeport.Ports
	defer ports.Release()
	port, err := ports.Take()
	require.NoError(t, err)
	address := "127.0.0.1:" + strconv.Itoa(port)
	cfg := DefaultConfig()
	cfg.DataDir, cfg.Logger = t.TempDir(), slog.New(slog.DiscardHandler)
	cfg.Web.ListenAddresses, cfg.Cluster.Node.ListenAddress = []string{address}, "127.0.0.1:0"
	s, err := New(cfg)
	require.NoError(t, err)
	require.NoError(t, s.Start())
	defer func() {
		require.NoError(t, s.Stop())
		require.EqualValues(t, memory.Unlimited, memory.Limit())
	}()
	get := func(path string) string {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+path, nil)
		require.NoError(t, err)
		resp, err := http.DefaultClient.Do(req)
		require.NoError(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		return string(body)
	}

	require.Eventually(t, func() bool {
		return regexp.MustCompile(`\ndeucalion_series_limit [1-9]`).MatchString(get("/metrics"))
	}, time.Minute, 20*time.Millisecond)
	require.EqualValues(t, memory.Unlimited, debug.SetMemoryLimit(-1), "the runtime must stay unchanged")
	metrics := get("/metrics")
	require.Regexp(t, `deucalion_build_info{.*,version="`+config.DefaultVersion+`"`, metrics)
	require.Contains(t, metrics, "+deucalion."+config.DefaultVersion)
	require.JSONEq(t, `{"status":"success","data":{}}`, get("/api/v1/status/flags"))
}

func TestDeriveMemoryLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(memory.Unlimited))
	var log strings.Builder
	logger := slog.New(slog.NewTextHandler(&log, nil))
	deriveMemoryLimit(func() (uint64, error) { return 0, errors.New("unsupported") }, logger)
	require.EqualValues(t, memory.Unlimited, memory.Limit())
	require.Contains(t, log.String(), "level=WARN")

	undo := deriveMemoryLimit(func() (uint64, error) { return 10e9, nil }, logger)
	defer func() { require.NoError(t, undo()) }()
	require.EqualValues(t, 4.5e9, memory.Limit())
	debug.SetMemoryLimit(8e9)
	require.EqualValues(t, 8e9, memory.Limit(), "the program's own limit takes precedence")
}
