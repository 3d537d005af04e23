// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package damage_test

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const mib = 1 << 20

// smallDisks starts a cluster whose nodes each have a 400 MiB disk. A Raft log segment takes 64
// MiB, and a node keeps space for two segments free even if --storage.min-free is lower.
func smallDisks(t *testing.T) *local.Cluster {
	t.Helper()
	dir := t.TempDir()
	var mounted []string
	t.Cleanup(func() { // Registered first, so that it runs after the cluster has been shut down.
		for _, d := range mounted {
			if err := syscall.Unmount(d, syscall.MNT_DETACH); err != nil {
				t.Error(err)
			}
		}
	})
	c := harness.Prepare(t, local.ClusterOptions{Dir: dir, Flags: []string{"--storage.min-free=64MiB"}})
	for _, n := range c.Nodes {
		if err := syscall.Mount("tmpfs", n.Dir, "tmpfs", 0, "size=400m"); err != nil {
			t.Skipf("cannot mount a tmpfs for each node: %v", err)
		}
		mounted = append(mounted, n.Dir)
	}
	harness.Start(t, c)
	return c
}

// fill grows a filler file until only leave bytes are free on n's disk.
func fill(t *testing.T, n *local.Server, leave int64) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(n.Dir, "filler"), os.O_CREATE|os.O_WRONLY, 0o644)
	require.NoError(t, err)
	defer f.Close()
	at, err := f.Seek(0, 2)
	require.NoError(t, err)
	block := make([]byte, 64<<10)
	for freeBytes(t, n) > leave {
		k, err := f.WriteAt(block[:min(int64(len(block)), freeBytes(t, n)-leave)], at)
		at += int64(k)
		if err != nil { // The node writes too, so the disk may fill up early.
			require.ErrorIs(t, err, syscall.ENOSPC)
			return
		}
	}
}

func freeBytes(t *testing.T, n *local.Server) int64 {
	var s syscall.Statfs_t
	require.NoError(t, syscall.Statfs(n.Dir, &s))
	return int64(s.Bavail) * s.Bsize
}

func removeFiller(t *testing.T, n *local.Server) {
	t.Helper()
	require.NoError(t, os.Remove(filepath.Join(n.Dir, "filler")))
}

const diskLow = "deucalion_storage_disk_low"

// doomed is the number of series that the test deletes one by one. It exceeds
// cluster.deletesPerSnapshot, so that the deletes trigger a Raft snapshot on each node.
const doomed = 700

// TestAllDisksFull fills the disks of all nodes. Writes must be rejected, no data may be lost, and
// local reads must keep working. While the disks are only nearly full, deletes, tombstone cleanup
// and Raft snapshots must work too. Once space is freed, the cluster must resume by itself.
func TestAllDisksFull(t *testing.T) {
	c := smallDisks(t)
	l := ledger.New("full")
	w := load(t, c, l)
	harness.Progress(t, l, 50)
	writeDoomed(t, c)
	for _, n := range c.Nodes {
		fill(t, n, 100*mib)
	}
	for _, n := range c.Nodes {
		awaitMetric(t, n, diskLow, 1)
	}
	w.Pause()
	for _, n := range c.Nodes {
		requireWriteRejected(t, n)
		data, err := read(t.Context(), n, client.Local)
		require.NoError(t, err)
		require.NotZero(t, data.Len())
	}
	cl := c.Nodes[0].Client()
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	last := make([]float64, len(c.Nodes))
	for i, n := range c.Nodes {
		var err error
		last[i], err = sum(ctx, n, "deucalion_raft_last_log_index")
		require.NoError(t, err)
	}
	for i := range doomed {
		require.NoError(t, cl.Delete(ctx, url.Values{"match[]": {fmt.Sprintf(`doomed{n="%d"}`, i)}}), "delete %d", i)
	}
	for i, n := range c.Nodes {
		requireDoomed(t, n, 0)
		harness.Await(t, 60*time.Second, "a Raft snapshot of "+n.Name, func(context.Context) error {
			if index := newestSnapshot(t, n); float64(index) <= last[i] {
				return fmt.Errorf("%w: %d", errNotYet, index)
			}
			return nil
		})
	}
	snapshot, err := cl.Post(ctx, "/api/v1/admin/tsdb/snapshot", nil)
	require.NoError(t, err)
	require.NoError(t, snapshot.Err(), "the called node creates its copy even on a low disk")
	require.Equal(t, 2, strings.Count(string(snapshot.Body), "nearly full"), "the warnings must name the other nodes: %s", snapshot.Body)
	for _, n := range c.Nodes {
		awaitMetric(t, n, diskLow, 1) // The disks were only nearly full throughout.
	}
	require.NoError(t, cl.Clean(ctx)) // It replaces the log's segment, which can end the shortage.

	for _, n := range c.Nodes {
		fill(t, n, 0)
	}
	for _, n := range c.Nodes {
		awaitMetric(t, n, diskLow, 2)
	}
	for _, n := range c.Nodes {
		requireWriteRejected(t, n)
		query(t, n)
	}
	require.NoError(t, cl.Delete(ctx, url.Values{"match[]": {"doomed"}}))
	require.True(t, running(c))
	for _, n := range c.Nodes {
		removeFiller(t, n)
	}
	for _, n := range c.Nodes {
		harness.WaitReady(t, n)
	}
	w.Resume()
	harness.Progress(t, l, 100)
	w.Finish()
	harness.Check(t, c, l)
	t.Log(l.Summary())
}

// writeDoomed writes the series that the test deletes, and waits until all nodes have them.
func writeDoomed(t *testing.T, c *local.Cluster) {
	t.Helper()
	now := time.Now().UnixMilli()
	var series []prompb.TimeSeries
	for i := range doomed {
		series = append(series, prompb.TimeSeries{
			Labels:  client.Labels("__name__", "doomed", "n", fmt.Sprint(i)),
			Samples: []prompb.Sample{{Value: 1, Timestamp: now}, {Value: 2, Timestamp: now + 1}},
		})
	}
	cl := c.Nodes[0].Client()
	defer cl.Close()
	require.NoError(t, cl.Write(t.Context(), series))
	for _, n := range c.Nodes {
		requireDoomed(t, n, doomed)
	}
}

// requireDoomed waits until n has exactly want of the series written by writeDoomed.
func requireDoomed(t *testing.T, n *local.Server, want int) {
	t.Helper()
	harness.Await(t, 30*time.Second, fmt.Sprintf("%d doomed series on %s", want, n.Name), func(ctx context.Context) error {
		data, err := read(ctx, n, client.Local)
		if err != nil {
			return err
		}
		have := 0
		for key := range data {
			if strings.Contains(key, `"doomed"`) {
				have++
			}
		}
		if have != want {
			return fmt.Errorf("%w: %d", errNotYet, have)
		}
		return nil
	})
}

// query runs as many queries on n as its active query file has slots.
func query(t *testing.T, n *local.Server) {
	t.Helper()
	cl := n.Client().At(client.Local)
	defer cl.Close()
	for range 20 {
		resp, err := cl.Get(t.Context(), "/api/v1/query", url.Values{"query": {`count({run="full"})`}})
		require.NoError(t, err)
		require.NoError(t, resp.Err())
	}
}

// requireWriteRejected checks that a write promptly fails with status 503 and a Retry-After header.
func requireWriteRejected(t *testing.T, n *local.Server) {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	body, err := client.Encode([]prompb.TimeSeries{{
		Labels:  client.Labels("__name__", "too_much"),
		Samples: []prompb.Sample{{Value: 1, Timestamp: time.Now().UnixMilli()}},
	}})
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	resp, err := cl.WriteBody(ctx, body)
	require.NoError(t, err)
	require.Equal(t, http.StatusServiceUnavailable, resp.Status, "%s: %s", n.Name, resp.Body)
	require.NotEmpty(t, resp.Header.Get("Retry-After"))
	require.Contains(t, string(resp.Body), "disk is full")
}
