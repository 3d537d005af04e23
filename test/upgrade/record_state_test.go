// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && record

package upgrade_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// Only test/tools/scripts/fixture.sh runs the tests in this file.

// TestMakeInit records a directory of "deucalion init", and the time at which it was written. Its
// keys and passwords protect nothing.
func TestMakeInit(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	runCommand(t, "init", dir, "n1", "n2", "n3", "--balancer=metrics", "--backup=/mnt/backups")
	require.NoError(t, os.WriteFile(filepath.Join(dir, "operator/extra.args"), []byte(initExtraFlag+"\n"), 0o600))
	runCommand(t, "init", dir)
	pack(t, filepath.Join(outputDir(t), "init"), dir, time.Now().UTC())
}

// TestMakeInheritance records a node that inherits its retention from nodes that are gone.
func TestMakeInheritance(t *testing.T) {
	s, config := newSite(t), "--config.file="+externalLabelsConfig(t)
	c := harness.Prepare(t, local.ClusterOptions{Dir: s.dir, Flags: []string{config}})
	s.node = c.Nodes[0]
	withoutRetention := s.node.Flags()
	for _, n := range c.Nodes {
		n.AddFlags("--storage.tsdb.retention.time=100y")
	}
	harness.Start(t, c)
	awaitMembers(t, c)
	harness.AwaitLevel(t, entry.Level, c.Nodes...)
	s.write(0, 3*day+1, "orders")

	require.NoError(t, s.node.Stop())
	require.NoError(t, os.RemoveAll(s.node.Dir))
	s.node.SetFlags(append(withoutRetention, "--storage.tsdb.retention.time="+heirRetention)...)
	start(t, s.node)
	awaitMembers(t, c)
	awaitInheritedFrom(t, s.node, "n2", "n3")
	require.NoError(t, s.node.Stop())
	for _, n := range c.Nodes[1:] {
		require.NoError(t, n.Kill())
	}

	runCommand(t, "recover", "--yes", s.node.Dir)
	s.retention = heirRetention
	s.restart("")
	harness.Await(t, deadline, "the record of the former holders", func(context.Context) error {
		return findInLog(s.node, `"former":["n2","n3"]`)
	})
	s.save(filepath.Join(outputDir(t), "inheritance"))
}

// TestMakeMigration records a node that has migrated the newer half of a block, which was put into
// its data directory between two deletes.
func TestMakeMigration(t *testing.T) {
	s := newSite(t)
	s.retention = "2d"
	s.restart("")
	harness.AwaitLevel(t, entry.Level, s.node)
	s.write(4*day, 4*day+1, "orders", "backfilled")
	s.delete("backfilled")
	// The node looks for deletes once per second, and must find this one before the block is created.
	time.Sleep(3 * time.Second)
	series := sparse(0, 4*day, "backfilled", "secret")
	writeBlock(t, s.node.Dir, series)
	buckettest.Add(s.Data, eu1, series...)
	buckettest.AwaitSamples(t, "the newer half of the block", between(s.Data, 2*day, 5*day), s.node.Client().ReadAll)
	harness.Await(t, deadline, "the record of the block", func(context.Context) error {
		return errors.Join(findInLog(s.node, `"deletes_after":`), findInLog(s.node, `"added":true,"verified":true`))
	})
	s.delete("secret")
	s.save(filepath.Join(outputDir(t), "migration"))
}

// writeBlock writes one block into dir, as promtool does in a backfill.
func writeBlock(t *testing.T, dir string, all []prompb.TimeSeries) {
	t.Helper()
	w, err := tsdb.NewBlockWriter(slog.New(slog.DiscardHandler), dir, 100*day)
	require.NoError(t, err)
	defer w.Close()
	app := w.Appender(t.Context())
	for _, series := range all {
		for _, x := range series.Samples {
			_, err := app.Append(0, series.ToLabels(&labels.ScratchBuilder{}, nil), x.Timestamp, x.Value)
			require.NoError(t, err)
		}
	}
	require.NoError(t, app.Commit())
	_, err = w.Flush(t.Context())
	require.NoError(t, err)
}

// findInLog returns an error unless the Raft log of n contains text. It proves that a recording has a
// stored field that no API shows.
func findInLog(n *local.Server, text string) error {
	segments, err := filepath.Glob(filepath.Join(n.Dir, "raft", "wal", "*.wal"))
	if err != nil {
		return err
	}
	for _, segment := range segments {
		content, err := os.ReadFile(segment)
		if err != nil || bytes.Contains(content, []byte(text)) {
			return err
		}
	}
	return fmt.Errorf("%w: the Raft log lacks %s", errNotYet, text)
}
