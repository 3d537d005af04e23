// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package memory_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/cgroup"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// baseConfig is the configuration of a server without scrape jobs.
const baseConfig = "storage: {tsdb: {out_of_order_time_window: 1d}}\n"

// Scraping starts only after the first discovery interval, which defaults to 5 s.
const fastDiscovery = "--scrape.discovery-reload-interval=200ms"

// requireCgroups skips the test unless it can limit the memory of a server.
func requireCgroups(t testing.TB) {
	g, err := cgroup.WithMemory(100)
	if err != nil {
		t.Skipf("cannot create a cgroup with a memory limit, which needs root or a delegated controller: %v", err)
	}
	require.NoError(t, g.Remove())
}

// server is stock Prometheus or a Deucalion node under a memory cap.
type server struct {
	*local.Server
	api        *client.Client
	configFile string
	capMiB     int
	peakMiB    atomic.Int64 // Highest anonymous memory seen. The kernel can reclaim the rest.
	watchers   sync.WaitGroup
}

func startStock(t testing.TB, bin string, capMiB int) *server {
	dir := diskDir(t)
	stock := harness.PrepareStock(t, local.StockOptions{
		Bin: bin, Dir: dir, Flags: []string{"--web.enable-remote-write-receiver", fastDiscovery},
	})
	return startCapped(t, stock.Server, bin, filepath.Join(dir, "prometheus.yml"), capMiB)
}

func startNode(t testing.TB, capMiB int) *server {
	dir := diskDir(t)
	configFile := filepath.Join(dir, "prometheus.yml")
	c := harness.Prepare(t, local.ClusterOptions{
		Nodes: 1, Dir: dir, Flags: []string{"--config.file=" + configFile, fastDiscovery},
	})
	s := startCapped(t, c.Nodes[0], os.Getenv("DEUCALION_BIN"), configFile, capMiB)
	if dir := os.Getenv("DEUCALION_MEMORY_PROFILES"); dir != "" {
		s.watchers.Go(func() { s.profilePeak(t, dir) })
	}
	return s
}

func startCapped(t testing.TB, process *local.Server, bin, configFile string, capMiB int) *server {
	s := &server{Server: process, api: process.Client(), configFile: configFile, capMiB: capMiB}
	s.api.HTTP.Timeout += patience // The server's own query timeout, which gives a reason, comes first.
	require.NoError(t, os.WriteFile(configFile, []byte(baseConfig), 0o644))
	g, err := cgroup.WithMemory(capMiB)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, g.Remove()) })
	s.Wrap(g.Command()...)
	preload(t, bin)
	t.Cleanup(func() {
		require.NoError(t, s.Kill())
		s.watchers.Wait()
		s.api.Close()
	})
	require.NoError(t, s.start())
	harness.WaitReady(t, s.Server)
	return s
}

// preload reads bin into the page cache. A page is charged to the cgroup that reads it first, so the
// memory left to a server would otherwise depend on which tests ran before.
func preload(t testing.TB, bin string) {
	f, err := os.Open(bin)
	require.NoError(t, err)
	defer f.Close()
	_, err = io.Copy(io.Discard, f)
	require.NoError(t, err)
}

// diskDir returns a temporary directory that is not on tmpfs, whose files count as memory.
func diskDir(t testing.TB) string {
	const tmpfsMagic = 0x01021994
	for _, parent := range []string{os.TempDir(), "/var/tmp"} {
		var fs syscall.Statfs_t
		if syscall.Statfs(parent, &fs) != nil || fs.Type == tmpfsMagic {
			continue
		}
		dir, err := os.MkdirTemp(parent, "deucalion-memory-")
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
		return dir
	}
	t.Fatal("no temporary directory on a disk; set TMPDIR")
	return ""
}

func (s *server) start() error {
	if err := s.Start(); err != nil {
		return err
	}
	p := s.Process()
	s.watchers.Go(func() { s.watch(p) })
	return nil
}

// watch records the peak memory of p until it exits.
func (s *server) watch(p *local.Process) {
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for {
		select {
		case <-p.Done():
			return
		case <-ticker.C:
		}
		used := anonymousMiB(p.PID())
		s.peakMiB.Store(max(s.peakMiB.Load(), used))
	}
}

// anonymousMiB returns the resident anonymous memory of a process, or 0 if it has exited.
func anonymousMiB(pid int) int64 {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), "RssAnon:")
	var kib int64
	_, _ = fmt.Sscan(rest, &kib)
	return kib >> 10
}

// profilePeak keeps a heap profile from the time of the highest memory usage in dir.
func (s *server) profilePeak(t testing.TB, dir string) {
	file := filepath.Join(dir, strings.ReplaceAll(t.Name(), "/", "-")+".pprof")
	for next := int64(s.capMiB / 2); sleep(t.Context(), 50*time.Millisecond); {
		if peak := s.peakMiB.Load(); peak >= next {
			next = peak + int64(s.capMiB/50)
			if resp, err := s.api.Get(t.Context(), "/debug/pprof/heap", nil); err == nil {
				assert.NoError(t, os.WriteFile(file, resp.Body, 0o644))
			}
		}
	}
}

// whileRunning returns a context that is canceled when the current process exits.
func (s *server) whileRunning(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	p := s.Process()
	go func() {
		defer cancel()
		select {
		case <-p.Done():
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// setScrapeConfigs replaces the server's scrape jobs.
func (s *server) setScrapeConfigs(yaml string) error {
	if err := os.WriteFile(s.configFile, []byte(baseConfig+yaml), 0o644); err != nil {
		return err
	}
	return s.Reload()
}

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// retry calls f until it succeeds, and returns its last conclusive error once patience has run out.
// It pauses for longer than local.Poll, because the server may be overloaded.
func retry(ctx context.Context, f func(context.Context) error) error {
	return retryFor(ctx, patience, f)
}

func retryFor(ctx context.Context, d time.Duration, f func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	for {
		if last := f(ctx); last == nil || err == nil || ctx.Err() == nil {
			err = last
		}
		if err == nil || !sleep(ctx, 200*time.Millisecond) {
			return err
		}
	}
}
