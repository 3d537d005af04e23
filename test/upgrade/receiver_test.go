// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	receiverOn  = "--web.enable-remote-write-receiver"
	receiverOff = "--no-web.enable-remote-write-receiver"
)

// endings are the ways to end a node. A shutdown takes a snapshot, whereas a kill leaves the recent
// samples only in the log.
var endings = map[string]func(*local.Server) error{"stopped": (*local.Server).Stop, "killed": (*local.Server).Kill}

// TestUpgradeWithSenders checks that an upgrade does not turn off a receiver that is in use.
func TestUpgradeWithSenders(t *testing.T) {
	previous := lastRelease(t)
	for name, choice := range map[string]string{"stopped": receiverOn, "killed": receiverOff} {
		n := startWithoutReceiverFlag(t, previous)
		require.Equal(t, http.StatusNoContent, pushSample(t, n))
		require.NoError(t, endings[name](n))
		n.SetBinary(os.Getenv("DEUCALION_BIN"))
		requireReceiverRefusal(t, n)
		requireReceiverRefusal(t, n)

		n.SetBinary(previous)
		start(t, n)
		require.Contains(t, readAll(t, n), client.Key(client.Labels("__name__", "pushed")), name)
		require.Equal(t, http.StatusNoContent, pushSample(t, n))

		n.AddFlags(choice)
		restartWith(t, n, os.Getenv("DEUCALION_BIN"))
		require.Equal(t, choice == receiverOn, pushSample(t, n) == http.StatusNoContent, name)

		// A rollback brings back the old flags.
		n.RemoveFlag(choice)
		restartWith(t, n, previous)
		require.NoError(t, n.Stop())
		n.SetBinary(os.Getenv("DEUCALION_BIN"))
		requireReceiverRefusal(t, n)

		n.AddFlags(choice)
		start(t, n)
		runCommand(t, "confirm-upgrade", "--url="+n.Addr)
		n.RemoveFlag(choice)
		restartWith(t, n, os.Getenv("DEUCALION_BIN"))
		require.Equal(t, http.StatusNotFound, pushSample(t, n), "a confirmed upgrade needs no flag")
		require.NoError(t, n.Stop())
	}
}

// TestUpgradeWithoutSenders checks that scrapes and rule results do not count as senders.
func TestUpgradeWithoutSenders(t *testing.T) {
	previous := lastRelease(t)
	for name, end := range endings {
		n := startWithoutReceiverFlag(t, previous)
		require.NoError(t, end(n))
		n.SetBinary(os.Getenv("DEUCALION_BIN"))
		start(t, n)
		require.Equal(t, http.StatusNotFound, pushSample(t, n), name)
		require.NoError(t, n.Stop())
	}
}

// receiverReleases is the prefix of four recorded nodes of 0.6.0, one for each ending with and
// without a sender. Their snapshots do not say which series were pushed.
const receiverReleases = "testdata/v0.6/receiver-"

// TestRecordedReceiver checks that an upgrade does not turn off a receiver that is in use, and that
// scrapes and rule results do not count as senders.
func TestRecordedReceiver(t *testing.T) {
	t.Parallel()
	for ending := range endings {
		for _, use := range []string{"used", "unused"} {
			t.Run(use+" and "+ending, func(t *testing.T) {
				release := receiverReleases + use + "-" + ending
				n := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{"--config.file=" + os.DevNull, longRetention}}).Nodes[0]
				n.RemoveFlag(receiverOn)
				unpack(t, release, n.Dir)
				wantStatus := http.StatusNotFound
				if use == "used" {
					requireReceiverRefusal(t, n)
					requireReceiverRefusal(t, n)
					n.AddFlags(receiverOn)
					wantStatus = http.StatusNoContent
				}
				start(t, n)
				requireHeldLevel(t, n)
				want := recorded(t, release).Data
				require.Empty(t, client.Diff(want, untilEndOf(want, readAll(t, n)), 10))
				require.Equal(t, wantStatus, pushSample(t, n))
			})
		}
	}
}

// startWithoutReceiverFlag starts a single node, and waits until it has stored a scrape and the
// results of an alerting and a recording rule.
func startWithoutReceiverFlag(t *testing.T, bin string) *local.Server {
	t.Helper()
	targets, dir := fake.StaticTargets("answer 42\n"), t.TempDir()
	t.Cleanup(targets.Close)
	for name, text := range map[string]string{
		"rules.yml": "groups: [{name: g, rules: [{alert: A, expr: answer}, {record: alerts, expr: count(ALERTS)}]}]",
		"prometheus.yml": "global: {scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s}\n" +
			"rule_files: [rules.yml]\nscrape_configs: [" + targets.ScrapeConfig("j", 1) + "]",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	c := harness.Prepare(t, local.ClusterOptions{Bin: bin, Nodes: 1, Flags: []string{"--config.file=" + filepath.Join(dir, "prometheus.yml")}})
	n := c.Nodes[0]
	n.RemoveFlag(receiverOn)
	start(t, n)
	cl := harness.Clients(t, c.Nodes)[0]
	harness.Await(t, deadline, "the rule results", func(ctx context.Context) error { return cl.Expect(ctx, "alerts", 1) })
	return n
}

// pushSample sends a sample with remote write, and returns the status of the response.
func pushSample(t *testing.T, n *local.Server) int {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	row := prompb.TimeSeries{Labels: client.Labels("__name__", "pushed"), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}}}
	body, err := client.Encode([]prompb.TimeSeries{row})
	require.NoError(t, err)
	resp, err := cl.WriteBody(t.Context(), body)
	require.NoError(t, err)
	return resp.Status
}

func requireReceiverRefusal(t *testing.T, n *local.Server) {
	t.Helper()
	requireStartFails(t, n, "start the node with "+receiverOn+", or with "+receiverOff)
}
