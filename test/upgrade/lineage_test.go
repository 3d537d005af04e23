// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// lineageRelease is a site recorded at log format level 15. After a backup, an adopted block was
// rewritten in parts, and a delete emptied the last part. A foreign block has other values for the
// same samples. It is older than the parts, so it only loses because of their lineage.
const lineageRelease = "testdata/v0.4-level15/lineage"

// TestLineage breaks a part. Only the lineage in the catalog then names the original from which
// the node can write that part again.
func TestLineage(t *testing.T) {
	t.Parallel()
	s := openSite(t, lineageRelease)
	buckettest.DateMarks(t, s.bucket, time.Now()) // The grace period must not be over yet.
	s.restart("", s.bucketFlag())
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10))

	s.stop()
	require.NoError(t, os.Remove(filepath.Join(s.bucket, s.Blocks["parts"][0], "index")))
	s.restart("", s.bucketFlag())
	buckettest.AwaitListed(t, s.node, map[string]string{s.Blocks["parts"][0]: "adopted +superseded.*"})
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10))
}

// TestLineageInARestore restores the backup once the marked blocks are deleted.
func TestLineageInARestore(t *testing.T) {
	t.Parallel()
	s := openSite(t, lineageRelease)
	require.NoError(t, os.RemoveAll(filepath.Join(s.bucket, s.Blocks["original"][0])))
	for _, name := range []string{"meta.json", "index", "chunks"} {
		require.NoError(t, os.RemoveAll(filepath.Join(s.bucket, s.Blocks["parts"][2], name)))
	}
	s.dir = t.TempDir()
	s.restart("")
	runCommand(t, "restore", "--from="+s.bucket, "--url=http://"+s.node.Addr)
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10))
}
