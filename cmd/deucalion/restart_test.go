// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/maintenance"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// launchThree starts a cluster without a supervisor. All nodes also read the flags in argsFile.
func launchThree(t *testing.T, argsFile string) (nodes []*process, bases []string) {
	t.Helper()
	peers := []string{downAddress(t), downAddress(t), downAddress(t)}
	for i, address := range peers {
		nodes = append(nodes, launch(t, t.TempDir(), fmt.Sprint("--node.id=n", i), "@"+argsFile,
			"--web.listen-address="+downAddress(t), "--cluster.listen-address="+address, "--cluster.bootstrap-expect=3", keyFlag(t),
			"--cluster.peer="+peers[0], "--cluster.peer="+peers[1], "--cluster.peer="+peers[2]))
	}
	for _, p := range nodes {
		bases = append(bases, p.ready(t))
	}
	return nodes, bases
}

// writeUntilDone writes a new series at a time to each node in turn, and returns the number of
// acknowledged ones. It retries a failed write, as a sender does.
func writeUntilDone(ctx context.Context, bases []string) (acknowledged int) {
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for attempt, failed := 0, false; ctx.Err() == nil || failed && attempt%100 != 0; attempt++ {
		body, _ := (&prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{
			Labels:  []prompb.Label{{Name: "__name__", Value: "written"}, {Name: "n", Value: fmt.Sprint(acknowledged)}},
			Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli()}},
		}}}).Marshal()
		res, err := http.Post(bases[attempt%len(bases)]+"/api/v1/write", "application/x-protobuf", bytes.NewReader(snappy.Encode(nil, body)))
		if err == nil {
			res.Body.Close()
		}
		failed = err != nil || res.StatusCode != http.StatusNoContent
		if !failed {
			acknowledged++
		}
		<-ticker.C
	}
	return acknowledged
}

func TestRestartAppliesNewFlagsUnderWrites(t *testing.T) {
	t.Parallel()
	argsFile := filepath.Join(t.TempDir(), "deucalion.args")
	require.NoError(t, os.WriteFile(argsFile, []byte("--web.enable-admin-api\n"), 0o600))
	nodes, bases := launchThree(t, argsFile)
	require.NoError(t, os.WriteFile(argsFile, []byte("--web.enable-admin-api\n--web.page-title=changed\n"), 0o600))

	ctx, stopWriting := context.WithCancel(t.Context())
	var acknowledged int
	var writer sync.WaitGroup
	writer.Go(func() { acknowledged = writeUntilDone(ctx, bases) })
	stdout, stderr, code := runCLI(t, "restart", "--url="+bases[0], "--timeout=2m")
	stopWriting()
	writer.Wait()
	require.Zero(t, code, stdout+stderr)
	require.Equal(t, 3, strings.Count(stdout, "with version "+config.DefaultVersion), stdout)

	require.Positive(t, acknowledged)
	for i, base := range bases {
		_, flags, err := get(base + "/api/v1/status/flags")
		require.NoError(t, err)
		require.Contains(t, flags, `"web.page-title":"changed"`)
		_, count, err := get(base + "/api/v1/query?query=count(written)&consistency=linearizable")
		require.NoError(t, err)
		require.Contains(t, count, fmt.Sprintf(`"%d"]`, acknowledged))
		require.Equal(t, 2, strings.Count(nodes[i].log.String(), "Starting Deucalion"))
		require.Equal(t, 2, strings.Count(nodes[i].log.String(), "Server is ready to receive web requests."))
	}

	// A signal during a restart ends the process for good. The open request delays the shutdown.
	live, err := http.Get(bases[2] + "/api/v1/notifications/live")
	require.NoError(t, err)
	require.Equal(t, http.StatusNoContent, requestRestart(t, bases[0], "n2"))
	awaitLog := func(text string, times int) {
		logged := func() bool { return strings.Count(nodes[2].log.String(), text) == times }
		require.Eventually(t, logged, time.Minute, 10*time.Millisecond, text)
	}
	awaitLog(errRestartRequested.Error(), 2)
	require.NoError(t, nodes[2].cmd.Process.Signal(syscall.SIGTERM))
	awaitLog("Received a signal while stopping", 1)
	require.NoError(t, live.Body.Close())
	require.Zero(t, nodes[2].exitCode(t))
	require.Equal(t, 2, strings.Count(nodes[2].log.String(), "Starting Deucalion"))

	// The node itself refuses, whatever its client has checked.
	require.Equal(t, http.StatusConflict, requestRestart(t, bases[0], "n1"))
	require.Equal(t, http.StatusNotFound, requestRestart(t, bases[0], "n7"))
}

// requestRestart asks for the end of the current run of node id, and returns the status code.
func requestRestart(t *testing.T, base, id string) int {
	t.Helper()
	_, status, err := get(base + "/api/v1/cluster")
	require.NoError(t, err)
	var response struct {
		Data struct{ Nodes []maintenance.RestartMember }
	}
	require.NoError(t, json.Unmarshal([]byte(status), &response))
	run := "unknown"
	for _, n := range response.Data.Nodes {
		if n.ID == id {
			run = n.State.Run
		}
	}
	res, err := http.Post(base+"/api/v1/admin/cluster/restart_node?id="+id+"&run="+run, "", nil)
	require.NoError(t, err)
	defer res.Body.Close()
	return res.StatusCode
}

func TestRestartVariable(t *testing.T) {
	for value, want := range map[string]bool{"": true, "exec": true, "exit": false} {
		t.Setenv(restartVariable, value)
		inPlace, err := restartsInPlace()
		require.NoError(t, err)
		require.Equal(t, want, inPlace, value)
	}
	t.Setenv(restartVariable, "always")
	_, stderr, code := runCLI(t, "--storage.tsdb.path="+t.TempDir())
	require.Equal(t, cli.ExitUsage, code)
	require.Contains(t, stderr, "DEUCALION_RESTART must be exec or exit")
}
