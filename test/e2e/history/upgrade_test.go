// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package history_test

import (
	"context"
	"errors"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// An earlier version has uploaded blocks, but may have queried only local storage. After the
// upgrade, queries must return all uploaded samples except those that were deleted.
func TestHistoryOfEarlierVersion(t *testing.T) {
	old := os.Getenv("DEUCALION_PREVIOUS_BIN")
	if old == "" {
		t.Skip("DEUCALION_PREVIOUS_BIN is not set")
	}
	p := newBucketFixture(t)
	dir := t.TempDir()
	o := local.ClusterOptions{
		Nodes: 1, Dir: dir, Bin: old,
		Flags: []string{
			"--objstore.config-file=" + p.config, "--config.file=" + p.prometheus, "--storage.tsdb.retention.time=1d",
		},
	}
	c := harness.Prepare(t, o)
	harness.Start(t, c)
	end := present
	last := end.Add(-time.Hour).Truncate(2 * time.Hour)
	want := writeSamples(t, c.Nodes, end.Add(-5*24*time.Hour), end)
	awaitUploaded(t, c, last)
	queriesBucket, oldestOnDisk := harness.HasFlag(t, old, "--objstore.cache-size"), "prometheus_tsdb_lowest_timestamp_seconds"
	if queriesBucket {
		oldestOnDisk = "deucalion_ship_local_timestamp_seconds"
	}
	var oldest time.Time
	harness.Await(t, 2*time.Minute, "retention to drop the old samples", func(ctx context.Context) error {
		m, err := c.Nodes[0].Client().Metrics(ctx)
		oldest = time.Unix(int64(m.Sum(oldestOnDisk)), 0)
		if err == nil && oldest.Before(end.Add(-26*time.Hour)) {
			err = errors.New("the node still has samples older than the retention")
		}
		return err
	})
	require.NoError(t, c.Nodes[0].Client().Delete(t.Context(), url.Values{"match[]": {`m{i="3"}`}}))
	require.NoError(t, c.Nodes[0].Stop())

	o.Bin = ""
	c = harness.Prepare(t, o)
	harness.Start(t, c)
	for key, samples := range want {
		switch {
		case !strings.Contains(key, `i="3"`):
		case queriesBucket:
			delete(want, key)
		default: // A version that does not query the bucket deletes only the samples on its disk.
			want[key] = before(client.Data{key: samples}, oldest)[key]
		}
	}
	harness.Await(t, time.Minute, "queries to return all uploaded samples", func(ctx context.Context) error {
		have, err := c.Nodes[0].Client().ReadAll(ctx)
		if diff := client.Diff(want, have, 5); err == nil && len(diff) > 0 {
			err = errors.New(strings.Join(diff, "\n"))
		}
		return err
	})
	p.awaitBlocks(t, before(want, last), 2+24)
	require.Empty(t, client.Diff(want, harness.ReadAll(t, c.Nodes[0]), 5))
}
