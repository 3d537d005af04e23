// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// runMainEnv makes the test binary run main, so that tests can start real processes without
// building another binary.
const runMainEnv = "DEUCALION_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(runMainEnv) != "" {
		main()
	}
	setDefaultVersion()
	os.Exit(m.Run())
}

// process is a running deucalion server.
type process struct {
	cmd  *exec.Cmd
	log  *logBuffer
	done chan error
}

// logBuffer collects the output of a process. Safe for concurrent use.
type logBuffer struct {
	mu  sync.Mutex // protects buf
	buf bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

// launch starts a server that accepts remote write.
func launch(t *testing.T, dir string, args ...string) *process {
	t.Helper()
	return launchWithDefaults(t, dir, append(args, "--web.enable-remote-write-receiver")...)
}

// launchWithDefaults starts a server. Unless args sets the listen addresses, it uses ephemeral
// loopback ports.
func launchWithDefaults(t *testing.T, dir string, args ...string) *process {
	t.Helper()
	args = append(args, "--storage.tsdb.path="+dir)
	for _, name := range []string{"--web.listen-address=", "--cluster.listen-address="} {
		if !strings.Contains(strings.Join(args, " "), name) {
			args = append(args, name+"127.0.0.1:0")
		}
	}
	p := &process{cmd: exec.Command(os.Args[0], args...), log: &logBuffer{}, done: make(chan error, 1)}
	p.cmd.Env = append(os.Environ(), runMainEnv+"=1", "GOGC=")
	p.cmd.Stdout, p.cmd.Stderr = p.log, p.log
	require.NoError(t, p.cmd.Start())
	go func() { p.done <- p.cmd.Wait() }()
	t.Cleanup(func() {
		_ = p.cmd.Process.Kill()
		<-p.done
	})
	return p
}

// keyFlag returns a flag that gives a node the cluster key that all tests share.
func keyFlag(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "cluster.key")
	require.NoError(t, os.WriteFile(file, []byte("dGhlIHNlY3JldCBvZiBhbGwgdGVzdCBjbHVzdGVycy4="), 0o600))
	return "--cluster.key-file=" + file
}

// exitCode waits for the process to exit and returns its exit code.
func (p *process) exitCode(t *testing.T) int {
	t.Helper()
	select {
	case err := <-p.done:
		p.done <- err // The cleanup function receives from done too.
	case <-time.After(60 * time.Second):
		t.Fatalf("still running:\n%s", p.log)
	}
	return p.cmd.ProcessState.ExitCode()
}

var listening = regexp.MustCompile(`Listening for HTTP" address=(\S+)`)

// ready waits until the node is ready and returns its base URL.
func (p *process) ready(t *testing.T) (base string) {
	t.Helper()
	require.Eventually(t, func() bool {
		m := listening.FindStringSubmatch(p.log.String())
		if m == nil {
			return false
		}
		base = "http://" + m[1]
		code, _, err := get(base + "/-/ready")
		return err == nil && code == 200
	}, 60*time.Second, 20*time.Millisecond, "%s", p.log)
	return base
}

func get(url string) (int, string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, "", err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	return res.StatusCode, string(b), err
}

func write(t *testing.T, base, name string, value float64) {
	t.Helper()
	require.Equal(t, http.StatusNoContent, writeAt(t, base, name, time.Now(), value))
}

func writeAt(t *testing.T, base, name string, at time.Time, value float64) (code int) {
	t.Helper()
	body, err := (&prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{
		Labels:  []prompb.Label{{Name: "__name__", Value: name}},
		Samples: []prompb.Sample{{Timestamp: at.UnixMilli(), Value: value}},
	}}}).Marshal()
	require.NoError(t, err)
	res, err := http.Post(base+"/api/v1/write", "application/x-protobuf", bytes.NewReader(snappy.Encode(nil, body)))
	require.NoError(t, err)
	defer res.Body.Close()
	return res.StatusCode
}

func TestGracefulStopKeepsTheData(t *testing.T) {
	for _, store := range []string{"wal", "boltdb"} {
		t.Run(store, func(t *testing.T) {
			dir := t.TempDir()
			p := launch(t, dir, "--raft.log-store="+store)
			write(t, p.ready(t), "kept", 42)
			require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
			require.Equal(t, 0, p.exitCode(t), p.log)

			p = launch(t, dir, "--raft.log-store="+store)
			code, text, err := get(p.ready(t) + "/api/v1/query?query=kept")
			require.NoError(t, err)
			require.Equal(t, 200, code)
			require.Contains(t, text, `"42"`)
			for _, name := range []string{"lock", "live", "raft", "snapshots-raft", "queries.active"} {
				_, err := os.Stat(filepath.Join(dir, name))
				require.NoError(t, err)
			}
		})
	}
}

// A second signal aborts a graceful shutdown. The test delays the shutdown with a streaming
// request.
func TestSecondSignal(t *testing.T) {
	p := launch(t, t.TempDir())
	res, err := http.Get(p.ready(t) + "/api/v1/notifications/live")
	require.NoError(t, err)
	defer res.Body.Close()
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	require.Eventually(t, func() bool { return strings.Contains(p.log.String(), "stopping gracefully") }, 60*time.Second, 10*time.Millisecond)
	begin := time.Now()
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGINT))
	require.Equal(t, 1, p.exitCode(t))
	require.Less(t, time.Since(begin), 5*time.Second, "half of the time for which a shutdown drains requests")
	require.Contains(t, p.log.String(), "second signal (interrupt)")
}

// A signal that arrives after /-/quit, for example from a supervisor, counts as the first signal
// and does not abort the shutdown.
func TestSignalAfterQuit(t *testing.T) {
	t.Parallel()
	p := launch(t, t.TempDir(), "--web.enable-lifecycle")
	base := p.ready(t)
	res, err := http.Get(base + "/api/v1/notifications/live") // This request delays the shutdown.
	require.NoError(t, err)
	defer res.Body.Close()
	quit, err := http.Post(base+"/-/quit", "", nil)
	require.NoError(t, err)
	require.NoError(t, quit.Body.Close())
	require.Eventually(t, func() bool { return strings.Contains(p.log.String(), "stopping gracefully") }, 60*time.Second, 10*time.Millisecond)
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	require.Zero(t, p.exitCode(t), "%s", p.log)
	require.Contains(t, p.log.String(), "Received a signal while stopping")
}

// A signal ends the process immediately even if startup is slow. Here, startup blocks on a named
// pipe in place of the web configuration file.
func TestSignalDuringStart(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "web.yml")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	p := launch(t, t.TempDir(), "--web.config.file="+pipe)
	require.Eventually(t, func() bool {
		// This fails until the server has opened the pipe.
		f, err := os.OpenFile(pipe, os.O_WRONLY|syscall.O_NONBLOCK, 0)
		if err == nil {
			t.Cleanup(func() { f.Close() })
		}
		return err == nil
	}, 60*time.Second, 10*time.Millisecond, "%s", p.log)
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	require.Zero(t, p.exitCode(t), "%s", p.log)
}

func TestDataDirIsLocked(t *testing.T) {
	dir := t.TempDir()
	base := launch(t, dir).ready(t)
	second := launch(t, dir)
	require.Equal(t, 1, second.exitCode(t))
	require.Contains(t, second.log.String(), "is in use by another process")
	code, _, err := get(base + "/-/ready")
	require.NoError(t, err)
	require.Equal(t, 200, code, "the first process must be unaffected")
}

func TestPortInUse(t *testing.T) {
	base := launch(t, t.TempDir()).ready(t)
	dir := t.TempDir()
	second := launch(t, dir, "--web.listen-address="+strings.TrimPrefix(base, "http://"))
	require.Equal(t, 1, second.exitCode(t))
	require.Contains(t, second.log.String(), "address already in use")
	_, err := os.Stat(filepath.Join(dir, "raft"))
	require.ErrorIs(t, err, os.ErrNotExist, "the node must not have created any Raft state")
}

func TestStatusEndpoints(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yml")
	require.NoError(t, os.WriteFile(file, []byte("global: {external_labels: {dc: x}}\nstorage: {tsdb: {out_of_order_time_window: 10m}}\n"), 0o600))
	base := launch(t, t.TempDir(), "--config.file="+file, "--node.id=n1", "--storage.tsdb.retention.size=1GB").ready(t)
	var flags struct{ Data map[string]string }
	_, text, err := get(base + "/api/v1/status/flags")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal([]byte(text), &flags))
	require.Equal(t, "n1", flags.Data["node.id"])
	require.Equal(t, "1GiB", flags.Data["storage.tsdb.retention.size"])
	require.Equal(t, "5m", flags.Data["query.lookback-delta"])
	require.NotContains(t, flags.Data, "help")
	for path, want := range map[string][]string{
		"/api/v1/status/config":      {"dc: x", "out_of_order_time_window: 10m"},
		"/api/v1/status/runtimeinfo": {`"storageRetention":"1GiB"`, `"GOGC":"75"`},
		"/api/v1/status/buildinfo":   {`"version":"3.16.0"`},
		"/api/v1/features":           {`"promql_functions"`, `"server_mode":true`},
		"/api/v1/cluster":            {`"leader":"n1"`},
		"/metrics":                   {"deucalion_build_info{", "go_goroutines", "process_cpu_seconds_total", "prometheus_engine_queries_concurrent_max 20"},
	} {
		_, text, err := get(base + path)
		require.NoError(t, err)
		for _, w := range want {
			require.True(t, strings.Contains(text, w), "%s: no %s", path, w)
		}
	}
}

func TestInvalidConfigExitCode(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yml")
	require.NoError(t, os.WriteFile(file, []byte("global: {scrape_interval: x}"), 0o600))
	var out bytes.Buffer
	require.Equal(t, cli.ExitUsage, run(context.Background(), []string{"--config.file=" + file}, &out, &out))
	require.Contains(t, out.String(), "Error loading config (--config.file="+file)
}
