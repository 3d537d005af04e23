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

// historyRelease is a site in which 0.2.0 has uploaded blocks, dropped its local copies, and
// accepted a delete just before it was stopped.
const historyRelease = "testdata/4d36677/history"

// TestRecordedHistory checks that queries and the bucket have all samples except the deleted ones.
func TestRecordedHistory(t *testing.T) {
	t.Parallel()
	s := openSite(t, historyRelease)
	buckettest.DateMarks(t, s.bucket, time.Now()) // The grace period must not be over yet.
	s.retention = "1d"
	s.restart("", s.bucketFlag())
	buckettest.AwaitSamples(t, "all samples in queries", s.Data, s.node.Client().ReadAll)
	// The sample of day 5 is too recent for an upload.
	buckettest.AwaitSamples(t, "all samples in unmarked blocks", between(s.Data, 0, 5*day), func(ctx context.Context) (client.Data, error) {
		return buckettest.Unmarked(ctx, s.bucket, eu1)
	})
	s.awaitCompacted(4 * day)
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10))
}
