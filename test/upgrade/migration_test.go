// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// expiredMigrationRelease is a node on which 0.2.0 has finished a migration. Its retention of three
// hours then dropped half of the samples. The recorded data includes them.
const expiredMigrationRelease = "testdata/4d36677/expired-migration"

// TestRecordedExpiredMigration raises the retention, so the node must import the samples again.
func TestRecordedExpiredMigration(t *testing.T) {
	t.Parallel()
	n := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{"--storage.tsdb.retention.time=1d"}}).Nodes[0]
	unpack(t, expiredMigrationRelease, n.Dir)
	start(t, n)
	requireHeldLevel(t, n)
	want := recorded(t, expiredMigrationRelease).Data
	buckettest.AwaitSamples(t, "all samples to be imported again", want, n.Client().ReadAll)
}

// TestRecordedMigration raises the retention of a node that has migrated only the newer half of an
// added block. The older half must follow, without the series that was deleted after the block was
// added, but with the one that was deleted before.
func TestRecordedMigration(t *testing.T) {
	forEachRecording(t, "migration", func(t *testing.T, release string) {
		s := openSite(t, release)
		require.NotEmpty(t, between(s.Data, 0, day)[keyOf("backfilled")])
		s.restart("")
		buckettest.AwaitSamples(t, "the older half of the block", s.Data, s.node.Client().ReadAll)
	})
}
