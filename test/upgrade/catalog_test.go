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

// catalogRelease is a site recorded at log format level 9, the first level whose catalog records
// the owner of each block. The block adoption and the deletes are in its snapshot, and the last
// compaction is in its Raft log.
const catalogRelease = "testdata/v0.1-level9/catalog"

// catalogStates maps the role of each block in catalogRelease to a regular expression for its
// columns in the output of `bucket ls`.
var catalogStates = map[string]string{
	"own":              "own +ok",
	"own, retired":     "own +superseded, removal after .*",
	"adopted":          "adopted +ok",
	"adopted, retired": "adopted +superseded, removal after .*",
	"foreign":          "foreign +ok",
	"foreign, masked":  "foreign +ok, deletes await adoption",
}

// TestCatalog starts this version on a catalog, deletion marks and an owner record that were
// written at log format level 9.
func TestCatalog(t *testing.T) {
	t.Parallel()
	s := openSite(t, catalogRelease)
	buckettest.DateMarks(t, s.bucket, time.Now()) // The grace period must not be over yet.
	s.restart("", s.bucketFlag())
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10))
	buckettest.AwaitListed(t, s.node, s.listing(catalogStates))
	require.Empty(t, s.warnings())
	runCommand(t, "bucket", "verify", "--url=http://"+s.node.Addr)

	// Compaction and deletion happen only if the node recognizes the owner record and the deletion
	// marks as its own.
	s.write(5*day, 6*day+13*hour, "orders")
	s.awaitCompacted(6 * day)
	s.sweep()
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10))
	buckettest.AwaitListed(t, s.node, s.listing(map[string]string{
		"adopted":         catalogStates["adopted"],
		"foreign":         catalogStates["foreign"],
		"foreign, masked": catalogStates["foreign, masked"],
	}))
	records, err := os.ReadDir(filepath.Join(s.bucket, "deucalion"))
	require.NoError(t, err)
	require.Len(t, records, 1)
}

// TestCatalogOfAnotherCluster starts a new cluster with only the recorded bucket. The old cluster's
// owner record keeps the deleted series hidden in the block that was never adopted.
func TestCatalogOfAnotherCluster(t *testing.T) {
	t.Parallel()
	s := openSite(t, catalogRelease)
	s.dir = t.TempDir()
	s.restart("", s.bucketFlag())
	buckettest.AwaitSamples(t, "the uploaded samples", between(s.Data, -8*day, 4*day+1), s.node.Client().ReadAll)
	require.Contains(t, s.warnings(), "deletes of an earlier cluster")
}
