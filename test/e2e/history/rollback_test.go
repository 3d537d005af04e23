// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package history_test

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// A single-node cluster is rolled back to an earlier disk snapshot, and uploads the same time
// ranges again with different samples. The bucket must keep both the old and the new samples, and
// queries must return both.
func TestUploadAfterRollback(t *testing.T) {
	t.Parallel()
	p := newBucketFixture(t)
	c := p.cluster(t, 1)
	n := c.Nodes[0]
	end := present
	night, last := end.Add(-14*time.Hour), end.Add(-time.Hour).Truncate(2*time.Hour)
	writeSamples(t, c.Nodes, end.Add(-20*time.Hour), night)
	require.NoError(t, n.Stop())
	saved := t.TempDir()
	require.NoError(t, os.CopyFS(saved, os.DirFS(n.Dir)))
	harness.Start(t, c)
	writeSamples(t, c.Nodes, night, end)
	awaitUploaded(t, c, last)
	want := harness.ReadAll(t, n)

	require.NoError(t, n.Kill())
	require.NoError(t, os.RemoveAll(n.Dir))
	require.NoError(t, os.CopyFS(n.Dir, os.DirFS(saved)))
	harness.Start(t, c)
	for key, samples := range writeSamples(t, c.Nodes, night.Add(30*time.Second), end) {
		want[key] = append(want[key], samples...)
	}
	awaitUploaded(t, c, last)
	harness.Await(t, time.Minute, "queries to return the rolled-back samples from object storage", func(context.Context) error {
		if diff := client.Diff(sorted(before(want, last)), before(harness.ReadAll(t, n), last), 5); len(diff) > 0 {
			return fmt.Errorf("%v", diff)
		}
		return nil
	})

	fresh := p.cluster(t, 1)
	runCommand(t, "restore", "--from="+p.dir, "--url=http://"+fresh.Nodes[0].Addr)
	require.Empty(t, client.Diff(sorted(before(want, last)), harness.ReadAll(t, fresh.Nodes[0]), 5))
}
