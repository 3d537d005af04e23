// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package syncorder

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// cluster is a cluster that flushes, compacts and takes snapshots after a few writes.
type cluster struct {
	*local.Cluster
	*trace
	next time.Time // The time of the next sample.
}

func newCluster(tr *trace, nodes int, flags ...string) *cluster {
	if !strings.Contains(strings.Join(flags, " "), "--config.file") {
		flags = append(flags, "--config.file="+writeConfig(tr.t, "global: {external_labels: {cluster: test}}"))
	}
	flags = append(flags, "--raft.snapshot-entries=40", "--raft.trailing-log-bytes=1B", "--raft.log-segment-bytes=128KB")
	c := harness.Prepare(tr.t, local.ClusterOptions{Dir: tr.root, Nodes: nodes, Flags: flags})
	return &cluster{Cluster: c, trace: tr, next: time.Now().Add(-10 * 24 * time.Hour)}
}

func writeConfig(t *testing.T, text string) string {
	name := filepath.Join(t.TempDir(), "config.yml")
	require.NoError(t, os.WriteFile(name, []byte(text), 0o644))
	return name
}

func command(t *testing.T, args ...string) error {
	if out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// nextMinute returns the next minute of samples of a metric.
func (c *cluster) nextMinute(metric string) []prompb.TimeSeries {
	series := make([]prompb.TimeSeries, 10)
	for i := range series {
		series[i].Labels = client.Labels("__name__", metric, "i", fmt.Sprint(i))
		for ms := int64(0); ms < 60_000; ms += 2000 {
			series[i].Samples = append(series[i].Samples, prompb.Sample{Timestamp: c.next.UnixMilli() + ms, Value: float64(ms) / 7})
		}
	}
	c.next = c.next.Add(time.Minute)
	return series
}

func (c *cluster) write(n *local.Server) {
	to, series := n.Client(), c.nextMinute("m")
	defer to.Close()
	harness.Await(c.t, timeout, "a write", func(ctx context.Context) error {
		return to.WriteStarts(ctx, series, func(_ string, t int64) int64 { return t - 1 })
	})
}

func (c *cluster) writeUntil(n *local.Server, what string, done func() bool) {
	harness.Await(c.t, timeout, what, func(context.Context) error {
		c.write(n)
		c.write(n)
		c.update()
		if !done() && !c.t.Failed() {
			return errors.New("not yet")
		}
		return nil
	})
	require.False(c.t, c.t.Failed())
}

// writeBlock writes a block under dir without syncing it, and returns its path.
func (c *cluster) writeBlock(metric, dir string) string {
	from, tmp := c.next.UnixMilli(), c.t.TempDir()
	id := buckettest.Sidecar{From: from, To: from + 60_000, Series: c.nextMinute(metric)}.Upload(c.t, tmp)
	require.NoError(c.t, os.CopyFS(dir, os.DirFS(tmp)))
	return filepath.Join(dir, id)
}

func (c *cluster) importBlock(n *local.Server) {
	require.NoError(c.t, command(c.t, "import", "--url="+n.Addr, c.writeBlock("imported", c.t.TempDir())))
	for _, n := range c.Nodes {
		c.awaitDurable(n.Name + "/imports")
	}
}

func (c *cluster) stop(n *local.Server) {
	require.NoError(c.t, n.Stop())
	c.requireNodeDurable(n)
}

// requireNodeDurable checks all files of a stopped node, so that no new kind of file goes unnoticed.
func (c *cluster) requireNodeDurable(n *local.Server) {
	for _, problem := range c.unsynced(n.Name) {
		path, _ := strings.CutPrefix(problem, "directory entry ")
		// An obsolete import may return, because the next cleanup removes it again.
		removedImport := filepath.Dir(path) == n.Name+"/imports" && c.disk.find(path) == nil
		require.True(c.t, removedImport, "not durable: %s", problem)
	}
}

func (c *cluster) awaitLog(n *local.Server, message string) {
	harness.Await(c.t, timeout, message, func(context.Context) error {
		log, err := os.ReadFile(n.Log)
		if err == nil && !strings.Contains(string(log), message) {
			err = errors.New("not logged")
		}
		return err
	})
}

func (c *cluster) awaitFile(pattern string) {
	harness.Await(c.t, timeout, pattern, func(context.Context) error {
		found, err := filepath.Glob(c.abs(pattern))
		if err == nil && len(found) == 0 {
			err = os.ErrNotExist
		}
		return err
	})
}
