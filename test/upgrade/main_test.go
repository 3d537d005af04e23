// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

func TestMain(m *testing.M) { harness.Main(m) }

// deadline is the timeout of every wait.
const deadline = 60 * time.Second

// prepareNode configures a single-node cluster with the node ID n1. It does not start the node, so
// the caller can fill its data directory first. sections are appended to the configuration file.
func prepareNode(t *testing.T, sections ...string) *local.Server {
	t.Helper()
	return prepareNodeWithFlags(t, nil, sections...)
}

func prepareNodeWithFlags(t *testing.T, flags []string, sections ...string) *local.Server {
	t.Helper()
	return prepareCluster(t, 1, flags, sections...).Nodes[0]
}

func prepareCluster(t *testing.T, nodes int, flags []string, sections ...string) *local.Cluster {
	t.Helper()
	dir := t.TempDir()
	config := filepath.Join(dir, "deucalion.yml")
	text := "storage: {tsdb: {out_of_order_time_window: 2h}}\n" + strings.Join(sections, "")
	require.NoError(t, os.WriteFile(config, []byte(text), 0o666))
	return harness.Prepare(t, local.ClusterOptions{Dir: dir, Nodes: nodes, Flags: append(flags, "--config.file="+config)})
}

func queryResults(t *testing.T, s *local.Server) upgrade.Results {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	c := s.Client().At(client.Linearizable)
	defer c.Close()
	var a upgrade.Results
	var err error
	a.Data, err = c.ReadAll(ctx)
	require.NoError(t, err)
	a.Starts = startTimestamps(t, c)
	require.NoError(t, c.Data(ctx, "/api/v1/metadata", nil, &a.Metadata))
	require.NoError(t, c.Data(ctx, "/api/v1/query_exemplars", map[string][]string{
		"query": {`{__name__=~".+"}`}, "start": {client.Seconds(base)}, "end": {client.Seconds(endOfTime)},
	}, &a.Exemplars))
	var status struct{ Senders json.RawMessage }
	require.NoError(t, c.Data(ctx, "/api/v1/cluster", nil, &status))
	a.Senders = status.Senders
	a.Digest = digest(t, c, s.Name)
	return a
}

// startTimestamps returns the start timestamps of each series that has any.
func startTimestamps(t *testing.T, c *client.Client) map[string][]int64 {
	t.Helper()
	data, _, err := c.ReadChunks(t.Context(), "Prometheus/3.16.0", base, endOfTime,
		&prompb.LabelMatcher{Type: prompb.LabelMatcher_RE, Name: "__name__", Value: ".+"})
	require.NoError(t, err)
	out := map[string][]int64{}
	for key, samples := range data {
		var all []int64
		for _, x := range samples {
			all = append(all, x.ST)
		}
		if slices.Max(all) > 0 {
			out[key] = all
		}
	}
	return out
}

// digest returns the hash that a node reports in a consistency check.
func digest(t *testing.T, c *client.Client, node string) (hash string) {
	t.Helper()
	// The node has no result while it is busy with a scheduled check.
	harness.Await(t, deadline, "the digest of "+node, func(ctx context.Context) error {
		report, err := c.Digest(ctx)
		if err != nil {
			return err
		}
		for _, n := range report.Nodes {
			if n.ID == node && n.Result != nil {
				require.Len(t, n.Result.Ranges, 1)
				hash = n.Result.Ranges[0].Hash
				return nil
			}
		}
		return fmt.Errorf("%w: %+v", errNotYet, report)
	})
	return hash
}

func runCommand(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), args...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out)
}

func readAll(t *testing.T, s *local.Server) client.Data {
	t.Helper()
	c := s.Client()
	defer c.Close()
	data, err := c.At(client.Local).ReadAll(t.Context())
	require.NoError(t, err)
	return data
}

func start(t *testing.T, nodes ...*local.Server) {
	t.Helper()
	for _, s := range nodes {
		require.NoError(t, s.Start())
	}
	for _, s := range nodes {
		harness.WaitReady(t, s)
	}
}

var errNotYet = errors.New("not yet")

const (
	hour = int64(3_600_000)
	// base is the timestamp of the first sample, 2026-01-01, in milliseconds.
	base = int64(1_767_225_600_000)
	// endOfTime is later than every sample.
	endOfTime = base + 100*365*24*hour
)

const receiverOn = "--web.enable-remote-write-receiver"

const replicaLabelFlag = "--web.remote-write-receiver.replica-label=prometheus_replica"

// longRetention keeps recorded samples, although the cluster also has samples of today.
const longRetention = "--storage.tsdb.retention.time=100y"

func send(t *testing.T, s *local.Server, r *prompb.WriteRequest) {
	t.Helper()
	raw, err := r.Marshal()
	require.NoError(t, err)
	c := s.Client()
	defer c.Close()
	resp, err := c.WriteBody(t.Context(), snappy.Encode(nil, raw))
	require.NoError(t, err)
	require.NoError(t, resp.Err())
}

// untilEndOf returns the samples of got that are not newer than the newest sample of recorded. A
// cluster that has scraped goes on writing, if only the stale markers of its targets.
func untilEndOf(recorded, got client.Data) client.Data {
	var end int64
	for _, samples := range recorded {
		end = max(end, samples[len(samples)-1].T)
	}
	return between(got, -base, end-base+1)
}
