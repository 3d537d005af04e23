// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"math"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/testkit/freeport"
)

func freePort(t *testing.T) int {
	t.Helper()
	var ports freeport.Ports
	t.Cleanup(ports.Release)
	port, err := ports.Take()
	require.NoError(t, err)
	return port
}

func parse(t *testing.T, args ...string) (*options, error) {
	t.Helper()
	var out bytes.Buffer
	o, exit, err := parseFlags(args, &out, &out)
	require.Nil(t, exit)
	return o, err
}

func TestBadFlags(t *testing.T) {
	for _, args := range [][]string{
		{"--unknown"},
		{"positional"},
		{"--query.consistency=strong"},
		{"--query.max-staleness=0s"},
		{"--query.max-concurrency=0"},
		{"--web.max-connections=0"},
		{"--storage.remote.read-concurrent-limit=-1"},
		{"--cluster.bootstrap-expect=0"},
		{"--raft.log-store=mem"},
		{"--cluster.snapshot-max-rate=-1MB"},
		{"--cluster.snapshot-max-rate=fast"},
		{"--storage.tsdb.path="},
		{"--storage.tsdb.retention.size=5"},
		{"--storage.remote.read-sample-limit=1.5"},
		{"--web.remote-write-receiver.accepted-protobuf-messages=x"},
		{"--web.remote-write-receiver.accepted-protobuf-messages=prometheus.WriteRequest", "--web.remote-write-receiver.accepted-protobuf-messages=prometheus.WriteRequest"},
		{"--web.remote-write-receiver.replica-label="},
		{"--web.remote-write-receiver.replica-label=__name__"},
		{"--log.level=loud"},
	} {
		_, err := parse(t, args...)
		require.Error(t, err, "%v", args)
		var stderr bytes.Buffer
		require.Equal(t, exitUsage, run(context.Background(), args, &stderr, &stderr))
		require.Contains(t, stderr.String(), "Error parsing command line arguments: ")
	}
}

func TestVersionAndHelp(t *testing.T) {
	for flag, want := range map[string]string{
		"--version": "deucalion, version ",
		"--help":    "--cluster.bootstrap-expect",
		"-h":        "--storage.tsdb.path",
	} {
		var stdout, stderr bytes.Buffer
		require.Equal(t, exitOK, run(context.Background(), []string{flag}, &stdout, &stderr))
		require.Contains(t, stdout.String()+stderr.String(), want)
	}
}

func TestRetention(t *testing.T) {
	for name, tc := range map[string]struct {
		args []string
		time time.Duration
		size int64
		text string
	}{
		"neither":  {nil, 15 * 24 * time.Hour, 0, "15d"},
		"time":     {[]string{"--storage.tsdb.retention.time=30d"}, 30 * 24 * time.Hour, 0, "30d"},
		"size":     {[]string{"--storage.tsdb.retention.size=512MB"}, 0, 512 << 20, "512MiB"},
		"both":     {[]string{"--storage.tsdb.retention.time=1d", "--storage.tsdb.retention.size=1GB"}, 24 * time.Hour, 1 << 30, "1d or 1GiB"},
		"zero":     {[]string{"--storage.tsdb.retention.time=0s"}, 15 * 24 * time.Hour, 0, "15d"},
		"for ever": {[]string{"--storage.tsdb.retention.time=200y"}, 200 * 365 * 24 * time.Hour, 0, "200y"},
	} {
		o, err := parse(t, tc.args...)
		require.NoError(t, err, name)
		require.Equal(t, keep{tc.time, tc.size}, o.retention(), name)
		require.Equal(t, tc.text, o.retention().String(), name)
	}
	require.Equal(t, maxRetention, (&options{retentionTime: math.MinInt64}).retention().time)
}

func TestExternalURL(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	s := &server{listeners: []net.Listener{l}, tls: true}
	u, err := computeExternalURL("", s)
	require.NoError(t, err)
	require.Equal(t, "https", u.Scheme)
	_, port, _ := net.SplitHostPort(l.Addr().String())
	require.Equal(t, port, u.Port())
	u, err = computeExternalURL("https://example.com/prom/", s)
	require.NoError(t, err)
	require.Equal(t, "/prom", u.Path)
	for _, bad := range []string{`"https://x"`, "https://exa mple.com", "'x"} {
		_, err = computeExternalURL(bad, s)
		require.Error(t, err, bad)
	}
}

// A node that others could reach without a key does not start, and says what to do.
func TestNoNodeIsOpenByMistake(t *testing.T) {
	for _, args := range [][]string{
		{"--cluster.peer=node2"},
		{"--cluster.bootstrap-expect=3"},
		{"--cluster.listen-address=0.0.0.0:9190"},
		{"--cluster.listen-address=:9190", "--cluster.peer=node2"},
		{"--cluster.listen-address=10.1.2.3:9190"},
	} {
		_, err := parse(t, args...)
		require.ErrorIs(t, err, errNoKey, "%v", args)
		for _, flag := range []string{"--cluster.key-file=k", "--cluster.tls-config=c", "--cluster.insecure"} {
			o, err := parse(t, append([]string{flag}, args...)...)
			require.NoError(t, err, "%v %v", flag, args)
			require.NotContains(t, o.cluster.ListenAddress, "127.0.0.1")
		}
	}
	for _, args := range [][]string{
		{"--cluster.listen-address=127.0.0.1:1", "--cluster.peer=127.0.0.1:2"},
		{"--cluster.listen-address=[::1]:1", "--cluster.bootstrap-expect=3"},
		{"--cluster.listen-address=localhost:1"},
	} {
		_, err := parse(t, args...)
		require.NoError(t, err, "%v", args)
	}
	alone, err := parse(t)
	require.NoError(t, err)
	require.Equal(t, "127.0.0.1:9190", alone.cluster.ListenAddress, "nobody is to join it")
	_, err = parse(t, "--cluster.key-file=k", "--cluster.insecure")
	require.ErrorContains(t, err, "only one of")
}

func TestKeygen(t *testing.T) {
	var out bytes.Buffer
	require.Zero(t, run(t.Context(), []string{"keygen"}, &out, &out))
	file := filepath.Join(t.TempDir(), "cluster.key")
	require.NoError(t, os.WriteFile(file, out.Bytes(), 0o600))
	_, err := clusterAccess{keyFile: file}.credentials("n1")
	require.NoError(t, err)

	made := filepath.Join(t.TempDir(), "cluster.key")
	for range 2 {
		require.Zero(t, run(t.Context(), []string{"keygen", made}, &out, &out))
	}
	require.Contains(t, out.String(), "is there already")
	_, err = clusterAccess{keyFile: made}.credentials("n1")
	require.NoError(t, err)
	info, err := os.Stat(made)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
}
