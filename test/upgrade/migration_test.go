// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// The previous release finished a migration, and its retention dropped half of the samples. After
// an upgrade with a longer retention, they are imported again.
func TestMigrationOfEarlierVersion(t *testing.T) {
	fromReleases(t, testMigrationOfEarlierVersion, release02)
}

func testMigrationOfEarlierVersion(t *testing.T, previous string) {
	o := local.ClusterOptions{Nodes: 1, Dir: t.TempDir(), Bin: previous, Flags: []string{"--storage.tsdb.retention.time=3h"}}
	c := harness.Prepare(t, o)
	want := client.Data{}
	buckettest.WritePrometheusDir(t, c.Nodes[0].Dir, 0, "own", want)
	harness.Start(t, c)
	harness.Await(t, time.Minute, "the migration to finish", func(context.Context) error {
		log, err := os.ReadFile(c.Nodes[0].Log)
		if err == nil && !strings.Contains(string(log), "delete them") && !strings.Contains(string(log), "left out") {
			err = errors.New("the log does not show that the migration has finished")
		}
		return err
	})
	require.NoError(t, c.Nodes[0].Reload()) // A reload applies the retention immediately.
	harness.Await(t, time.Minute, "retention to drop the old samples", func(ctx context.Context) error {
		have, err := c.Nodes[0].Client().ReadAll(ctx)
		if err == nil && len(have[`{__name__="own"}`]) > 190 {
			err = errors.New("the node still has samples older than the retention")
		}
		return err
	})
	require.NoError(t, c.Nodes[0].Kill())

	o.Bin, o.Flags = "", []string{"--storage.tsdb.retention.time=1d"}
	c = harness.Prepare(t, o)
	harness.Start(t, c)
	buckettest.AwaitSamples(t, "all samples to be imported again", want, c.Nodes[0].Client().ReadAll)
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
