// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	hour = int64(3_600_000)
	// base is the timestamp of the first sample, 2026-01-01, in milliseconds.
	base = int64(1_767_225_600_000)
)

// fixtureEnv is the environment variable that enables the recording of fixtures. TestMakeFixture
// writes the data directory and the expected results to the directory that it names.
const fixtureEnv = "DEUCALION_FIXTURE"

const replicaLabelFlag = "--web.remote-write-receiver.replica-label=prometheus_replica"

// TestMakeFixture records the data directory of a release. Only test/tools/scripts/fixture.sh runs it.
func TestMakeFixture(t *testing.T) {
	out := os.Getenv(fixtureEnv)
	if out == "" {
		t.Skip("only for test/tools/scripts/fixture.sh")
	}
	most, early, config := newEndpoints(t)
	s := prepareNodeWithFlags(t, []string{"--enable-feature=st-storage", replicaLabelFlag}, config)
	start(t, s)
	awaitLevel(t, s)
	importBlock(t, s, "old", -30*60)
	writeSamples(t, s, 0, 100)
	// Idle for an hour by the end of these writes, but too new for a retention cutoff to drop it first.
	writeOne(t, s, "ended", base+100*60_000)
	writeSamples(t, s, 100, 180)
	writeHAPair(t, s, 120, 180)
	deleteSamples(t, s, "counter", 30, 60)
	most.await(t, "counter", 36)
	early.await(t, "counter", 36)
	awaitForgotten(t, s)
	awaitPositionsPersisted(t, s, most, early)
	heldInSnapshot.write(t, s)
	writeOvertakingMarker(t, s, "overtaken_in_snapshot")
	require.NoError(t, s.Stop()) // A clean shutdown takes a snapshot.
	early.startRejecting()
	start(t, s)
	writeSamples(t, s, 180, 240) // Everything from here on is only in the Raft log.
	writeHAPair(t, s, 180, 240)
	deleteSamples(t, s, "gone", 0, 240)
	writeOutOfOrder(t, s)
	writeOvertakingMarker(t, s, "overtaken_in_log")
	importBlock(t, s, "older", -60*60)
	most.await(t, "counter", 48+4)
	awaitPositionsPersisted(t, s, most)
	most.startRejecting()
	writeUnsent(t, s)
	heldInSnapshot.requireStored(t, s, 2, 3)
	// Keep the series active. A node forgets idle series at a time that a test cannot predict, which
	// changes the series counts of the replicas.
	for scrape := int64(56); scrape <= 60; scrape++ {
		send(t, s, &prompb.WriteRequest{Timeseries: heldInSnapshot.scrape("b", scrape)})
	}
	heldInSnapshot.requireStored(t, s, 2, 3, 56, 57, 58, 59, 60)
	heldInLog.write(t, s)
	a := queryResults(t, s)
	a.Unshipped, a.Held = unsentMetric, true
	require.NoError(t, s.Kill())
	require.Zero(t, most.samples(unsentMetric)+early.samples(unsentMetric))
	require.NotContains(t, a.Data, `{__name__="gone"}`)
	require.Greater(t, a.Data.Len(), 250)
	require.Len(t, a.Data[`{__name__="overtaken_in_log"}`], 2)
	require.Len(t, a.Starts, 4)
	// Replica b takes over at the restart, and its held sample is stored too.
	require.Len(t, a.Data[`{__name__="paired"}`], 25)
	require.Contains(t, string(a.Senders), `"name":"b"`)
	b, err := json.MarshalIndent(a, "", " ")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(out, "answers.json"), b, 0o666))
	// A node deletes this directory at startup anyway.
	require.NoError(t, os.RemoveAll(filepath.Join(s.Dir, "live")))
	require.NoError(t, os.CopyFS(filepath.Join(out, "data"), os.DirFS(s.Dir)))
}

func writeOne(t *testing.T, s *local.Server, metric string, at int64) {
	t.Helper()
	send(t, s, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{
		{Labels: client.Labels("__name__", metric), Samples: []prompb.Sample{{Timestamp: at, Value: 1}}},
	}})
}

// writeOvertakingMarker writes a stale marker, and then the sample before it.
func writeOvertakingMarker(t *testing.T, s *local.Server, metric string) {
	t.Helper()
	const at = base + 2*hour + 3*hour/4
	send(t, s, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{
		Labels: client.Labels("__name__", metric), Samples: []prompb.Sample{{Timestamp: at, Value: math.Float64frombits(value.StaleNaN)}},
	}}})
	writeOne(t, s, metric, at-60_000)
}

// awaitForgotten waits until s has forgotten an idle series. It keeps writing, because the
// remote-write positions, which the leader waits for, only advance with samples.
func awaitForgotten(t *testing.T, s *local.Server) {
	t.Helper()
	c := s.Client()
	defer c.Close()
	at := base + 2*hour + hour/2
	harness.Await(t, deadline, "a forget entry", func(ctx context.Context) error {
		at++
		writeOne(t, s, "ticks", at)
		resp, err := c.Get(ctx, "/metrics", nil)
		if err == nil && !bytes.Contains(resp.Body, []byte(`deucalion_fsm_entries_applied_total{kind="forget"}`)) {
			err = errNotYet
		}
		return err
	})
}

// awaitLevel waits until s has reached the highest log format level that this version supports.
func awaitLevel(t *testing.T, s *local.Server) {
	t.Helper()
	c := s.Client()
	defer c.Close()
	harness.Await(t, deadline, "the highest log format level", func(ctx context.Context) error {
		var status struct {
			Level uint32 `json:"level"`
		}
		err := c.Data(ctx, "/api/v1/cluster", nil, &status)
		if err == nil && status.Level != entry.Level {
			err = fmt.Errorf("%w: %d", errNotYet, status.Level)
		}
		return err
	})
}
