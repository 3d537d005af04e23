// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package history_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// While object storage is unavailable, queries of recent samples succeed, and queries of older
// samples fail with an explanation. The same holds when a block is lost, until its time range is
// deleted.
func TestBucketUnavailable(t *testing.T) {
	t.Parallel()
	p, serve := newS3(t)
	server := serve()
	c := p.cluster(t, 1, "--storage.tsdb.retention.time=1d")
	n := c.Nodes[0]
	end := present
	start := end.Add(-6 * 24 * time.Hour)
	want := writeSamples(t, c.Nodes, start, end)
	last := end.Add(-time.Hour).Truncate(2 * time.Hour)
	awaitUploaded(t, c, last)
	p.awaitBlocks(t, before(want, last), 3+24)
	harness.Await(t, 2*time.Minute, "retention to drop the old samples", func(ctx context.Context) error {
		m, err := n.Client().Metrics(ctx)
		if err == nil && m.Sum("deucalion_ship_local_timestamp_seconds") < float64(end.Add(-26*time.Hour).Unix()) {
			err = errors.New("the node still has samples older than the retention")
		}
		return err
	})
	queryAt := func(at time.Time) *client.Response {
		t.Helper()
		cl := n.Client()
		defer cl.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		resp, err := cl.Do(ctx, http.MethodGet, fmt.Sprintf("/api/v1/query?query=m&time=%d", at.Unix()), nil, nil)
		require.NoError(t, err)
		return resp
	}
	// This time is in the first block, even if that block covers only a small part of its
	// compaction window.
	first := start.Add(10 * time.Minute)
	require.NoError(t, server.Kill())
	require.Equal(t, http.StatusOK, queryAt(end.Add(-time.Hour)).Status)
	unavailable := queryAt(first)
	require.Equal(t, http.StatusServiceUnavailable, unavailable.Status, "%s", unavailable.Body)
	require.Contains(t, string(unavailable.Body), "cannot be read from object storage")
	serve()
	require.Equal(t, http.StatusOK, queryAt(first).Status)

	b, err := bucket.OpenPath(p.config)
	require.NoError(t, err)
	all, err := bucket.List(t.Context(), b, nil)
	require.NoError(t, err)
	slices.SortFunc(all, func(a, b *bucket.Meta) int { return cmp.Compare(a.MinTime, b.MinTime) })
	lost := all[1] // No query has read this block, so none of it is cached.
	require.NoError(t, os.RemoveAll(filepath.Join(p.dir, lost.ULID.String())))
	within := time.UnixMilli(lost.MinTime).Add(24 * time.Hour)
	missing := queryAt(within)
	require.Equal(t, http.StatusUnprocessableEntity, missing.Status, "%s", missing.Body)
	require.Contains(t, string(missing.Body), "corrupt or missing")
	require.Equal(t, http.StatusOK, queryAt(end.Add(-time.Hour)).Status)
	require.NoError(t, n.Client().Delete(t.Context(), url.Values{
		"match[]": {`{__name__=~".+"}`}, "start": {fmt.Sprint(lost.MinTime / 1000)}, "end": {fmt.Sprint(lost.MaxTime / 1000)},
	}))
	harness.Await(t, time.Minute, "queries of the deleted range to succeed", func(context.Context) error {
		if resp := queryAt(within); resp.Status != http.StatusOK {
			return fmt.Errorf("%d: %s", resp.Status, resp.Body)
		}
		return nil
	})
	for key, samples := range want {
		var left []client.Sample
		for _, s := range samples {
			if s.T < lost.MinTime || s.T > lost.MaxTime {
				left = append(left, s)
			}
		}
		want[key] = left
	}
	require.Empty(t, client.Diff(want, harness.ReadAll(t, n), 5))
}
