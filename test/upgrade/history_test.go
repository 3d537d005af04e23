// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// An earlier version has uploaded blocks, dropped its local copies and accepted a delete. After the
// upgrade, queries and the bucket must have all samples except those that were deleted.
func TestHistoryOfEarlierVersion(t *testing.T) {
	fromReleases(t, testHistoryOfEarlierVersion, release02)
}

func testHistoryOfEarlierVersion(t *testing.T, previous string) {
	s := newSite(t)
	s.retention = "1d"
	s.restart(previous, s.bucketFlag())
	s.write(0, 5*day+1, "orders", "secret")
	s.awaitCompacted(4*day + 14*hour)
	cl := s.node.Client()
	defer cl.Close()
	harness.Await(t, 2*deadline, "retention to drop the old samples", func(ctx context.Context) error {
		m, err := cl.Metrics(ctx)
		if err == nil && m.Sum("deucalion_ship_local_timestamp_seconds") < float64((base+4*day-2*hour)/1000) {
			time.Sleep(time.Second) // Retention may not run for a minute.
			err = errNotYet
		}
		return err
	})
	s.delete("secret")

	harness.Upgrade(t, s.node)
	buckettest.AwaitSamples(t, "all samples in queries", s.Data, cl.ReadAll)
	// The sample of day 5 is too recent for an upload.
	buckettest.AwaitSamples(t, "all samples in unmarked blocks", between(s.Data, 0, 5*day), func(ctx context.Context) (client.Data, error) {
		return buckettest.Unmarked(ctx, s.bucket, eu1)
	})
	s.awaitCompacted(4 * day)
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10))
}
