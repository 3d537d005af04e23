// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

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
		{"--web.roles.file="},
		{"--web.roles.file=roles.yml", "--no-web.roles"},
		{"--config.file="},
		{"--storage.remote.read-concurrent-limit=-1"},
		{"--cluster.bootstrap-expect=0"},
		{"--cluster.election-timeout=100ms"},
		{"--cluster.election-timeout=2m"},
		{"--cluster.insecure", "--cluster.peer=http://node2:9190"},
		{"--raft.log-store=mem"},
		{"--cluster.snapshot-max-rate=-1MB"},
		{"--cluster.snapshot-max-rate=fast"},
		{"--storage.tsdb.path="},
		{"--storage.tsdb.retention.size=5"},
		{"--storage.retention.undo-window=72"},
		{"--storage.retention.undo-window=72y"},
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
		require.Equal(t, cli.ExitUsage, run(context.Background(), args, &stderr, &stderr))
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
		require.Equal(t, cli.ExitOK, run(context.Background(), []string{flag}, &stdout, &stderr))
		require.Contains(t, stdout.String()+stderr.String(), want)
	}
}

// A node with peers and without credentials fails to start, and the error explains the fix.
func TestClusterPortRequiresCredentials(t *testing.T) {
	for _, args := range [][]string{
		{"--cluster.peer=node2"},
		{"--cluster.bootstrap-expect=3"},
		{"--cluster.kubernetes"},
		{"--cluster.listen-address=:9190", "--cluster.peer=node2"},
		{"--cluster.listen-address=127.0.0.2:1", "--cluster.peer=127.0.0.1:2"},
		{"--cluster.listen-address=[::1]:1", "--cluster.bootstrap-expect=3"},
	} {
		_, err := parse(t, args...)
		require.ErrorIs(t, err, errNoKey, "%v", args)
		for _, flag := range []string{"--cluster.key-file=k", "--cluster.tls-config=c", "--cluster.insecure"} {
			o, err := parse(t, append([]string{flag}, args...)...)
			require.NoError(t, err, "%v %v", flag, args)
			require.NotContains(t, o.server.Cluster.Node.ListenAddress, "127.0.0.1")
		}
	}
	for _, address := range []string{"localhost:1", "0.0.0.0:9190", "10.1.2.3:9190"} {
		o, err := parse(t, "--cluster.listen-address="+address)
		require.NoError(t, err, address)
		require.Nil(t, o.server.Cluster.Node.Credentials, "a single node must get a random key")
	}
	alone, err := parse(t)
	require.NoError(t, err)
	require.Equal(t, "127.0.0.1:9190", alone.server.Cluster.Node.ListenAddress, "a single node must listen on loopback only")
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
	require.Contains(t, out.String(), "already exists")
	_, err = clusterAccess{keyFile: made}.credentials("n1")
	require.NoError(t, err)
	info, err := os.Stat(made)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode().Perm())

	require.NoError(t, os.Truncate(made, 0))
	require.Equal(t, 1, run(t.Context(), []string{"keygen", made}, &out, &out))
	require.Contains(t, out.String(), "holds no key")
	require.NoError(t, os.WriteFile(made, []byte("another file\n"), 0o600))
	require.Equal(t, 1, run(t.Context(), []string{"keygen", made}, &out, &out))
}

// Prometheus flags that have no effect are accepted with a warning.
func TestIgnoredFlags(t *testing.T) {
	o, err := parse(t, "--storage.tsdb.wal-compression", "--storage.tsdb.no-lockfile")
	require.NoError(t, err)
	var log bytes.Buffer
	o.ignored.warn(slog.New(slog.NewTextHandler(&log, nil)))
	require.Equal(t, 2, strings.Count(log.String(), "This flag has no effect"), log.String())
	_, err = parse(t, "--storage.tsdb.min-block-duration=nonsense")
	require.Error(t, err)
}

func TestInvalidValueNamesItsFlag(t *testing.T) {
	for _, flag := range []string{"--storage.tsdb.max-block-duration", "--storage.min-free", "--log.level"} {
		_, err := parse(t, "--web.enable-admin-api", "--web.max-connections=5", flag, "5")
		require.ErrorContains(t, err, flag+": ")
	}
}

func TestShortMaxBlockDurationWarns(t *testing.T) {
	for value, warns := range map[string]bool{"0s": false, "1m": true, "2h": false} {
		var out bytes.Buffer
		_, _, err := parseFlags([]string{"--storage.tsdb.max-block-duration=" + value}, &out, &out)
		require.NoError(t, err)
		require.Equal(t, warns, strings.Contains(out.String(), "block duration to 2h"), value)
	}
}

func TestMaxBlockDuration(t *testing.T) {
	for flag, want := range map[string]time.Duration{
		"--storage.tsdb.min-block-duration=2h":  0,
		"--storage.tsdb.max-block-duration=0s":  0,
		"--storage.tsdb.max-block-duration=2h":  2 * time.Hour,
		"--storage.tsdb.max-block-duration=31d": 31 * 24 * time.Hour,
	} {
		o, err := parse(t, flag)
		require.NoError(t, err)
		require.Equal(t, want, o.server.Storage.Options.MaxBlockSpan, flag)
	}
}

// A Thanos sidecar expects to upload blocks if the minimum and maximum block durations are equal.
// It would find none here and stay silent, so the API reports different durations, which makes the
// sidecar fail at startup. With the third flag the sidecar skips that check, so the flag is
// rejected.
func TestThanosSidecarSeesThatItCannotUpload(t *testing.T) {
	o, err := parse(t, "--storage.tsdb.min-block-duration=2h", "--storage.tsdb.max-block-duration=2h", "--storage.tsdb.path=d")
	require.NoError(t, err)
	require.Equal(t, "0s", o.server.Web.API.Status.Flags["storage.tsdb.min-block-duration"])
	require.Equal(t, "2h", o.server.Web.API.Status.Flags["storage.tsdb.max-block-duration"], "the value is in effect")
	require.Empty(t, o.server.Web.API.Status.Flags["storage.tsdb.delay-compact-file.path"])
	require.Equal(t, "d", o.server.Web.API.Status.Flags["storage.tsdb.path"])
	_, err = parse(t, "--storage.tsdb.delay-compact-file.path=/prometheus/thanos.shipper.json")
	require.ErrorContains(t, err, "--objstore.config-file")
	_, err = parse(t, "--storage.tsdb.delay-compact-file.path=")
	require.NoError(t, err)
}

func TestFlagsFillServerConfig(t *testing.T) {
	o, err := parse(t)
	require.NoError(t, err)
	require.Zero(t, o.server.Storage.RetentionTime, "the server chooses the default")
	require.True(t, o.server.File.Optional)
	require.True(t, o.server.Cluster.ScaleMinFree)

	o, err = parse(t, "--storage.tsdb.retention.time=200y", "--storage.tsdb.retention.size=512MB",
		"--config.file=prometheus.yml", "--storage.min-free=1GiB", "--raft.log-segment-bytes=1MB")
	require.NoError(t, err)
	require.Equal(t, 200*365*24*time.Hour, o.server.Storage.RetentionTime)
	require.Equal(t, int64(512<<20), o.server.Storage.RetentionSize)
	require.Equal(t, 1<<20, o.server.Cluster.Node.LogSegmentBytes)
	require.False(t, o.server.File.Optional, "a file that is named explicitly must exist")
	require.False(t, o.server.Cluster.ScaleMinFree)
}

func TestRetentionFlagsWarnAboutMonths(t *testing.T) {
	for _, flag := range []string{"storage.tsdb.retention.time", "objstore.retention"} {
		for written, warns := range map[string]bool{"120m": true, "2h": false} {
			var log strings.Builder
			o, _, err := parseFlags([]string{"--objstore.config-file=b.yml", "--" + flag + "=" + written}, &log, &log)
			require.NoError(t, err)
			require.Equal(t, "2h", o.server.Web.API.Status.Flags[flag])
			require.Equal(t, warns, strings.Contains(log.String(), "if you meant months, write 10y"), flag)
		}
	}
}
