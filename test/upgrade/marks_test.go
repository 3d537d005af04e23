// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
)

// marksRelease is a site in which commit 4d36677 wrote both correct and incorrect deletion marks.
// It contains these time ranges, relative to base:
//   - Days -6 to -4: a sidecar block that was rewritten for a delete. The result expired because of a
//     mistyped retention.
//   - Days -4 to -2: a sidecar block that expired because of the same typo.
//   - Days -2 to 0: a sidecar block that was rewritten for the delete.
//   - Days 0 to 4: local samples that were never uploaded.
//   - Days 4 to 8: sidecar blocks that were replaced by blocks of local samples, which lack the series
//     "payments". The results were rewritten for the delete.
//   - Days 8 to 10: the cluster's own blocks, compacted.
//
// The deleted series is "secret".
const marksRelease = "testdata/4d36677/marks"

// The roles of the blocks in marksRelease. The strings are keys in the recorded JSON.
const (
	replacedWrongly = "sidecar, replaced from local samples"
	expiredSidecar  = "sidecar, expired by a typo"
	expiredOwn      = "own, expired by a typo"
	deletedSidecar  = "sidecar, rewritten for a delete"
	deletedOwn      = "own, rewritten for a delete"
	compactedOwn    = "own, compacted"
)

// openMarks unpacks marksRelease and backdates its deletion marks, so that their grace period has
// long expired.
func openMarks(t *testing.T) *site {
	s := openSite(t, marksRelease)
	buckettest.DateMarks(t, s.bucket, time.UnixMilli(base+11*day))
	return s
}

// TestWrongMarks upgrades the cluster that wrote the deletion marks. It must recover without
// operator action.
func TestWrongMarks(t *testing.T) {
	t.Parallel()
	s := openMarks(t)
	s.restart("", s.bucketFlag())
	check := func() {
		t.Helper()
		buckettest.AwaitSamples(t, "all samples", s.Data, func(ctx context.Context) (client.Data, error) {
			all, err := s.node.Client().ReadAll(ctx)
			require.NotContains(t, all, keyOf("secret"), "deleted samples must never be visible, even briefly")
			return all, err
		})
		// The sample of day 11 is too recent for an upload.
		buckettest.AwaitSamples(t, "all samples in unmarked blocks", between(s.Data, -6*day, 11*day), func(ctx context.Context) (client.Data, error) {
			all, err := buckettest.Unmarked(ctx, s.bucket, eu1)
			delete(all, keyOf("secret")) // Read-only blocks keep it until they are adopted.
			return all, err
		})
		require.Empty(t, s.warnings())
	}
	check()
	buckettest.AwaitListed(t, s.node, s.listing(map[string]string{
		replacedWrongly: "foreign +ok.*", expiredSidecar: "foreign +ok", expiredOwn: "own +ok",
		deletedOwn: "own +superseded, removal after .*", compactedOwn: "own +superseded, removal after .*",
	}))
	s.awaitCompacted(10 * day)
	s.sweep()
	check()

	// After an adoption, no copy of the deleted series is left in the bucket.
	runCommand(t, "bucket", "adopt", "--yes", "--url=http://"+s.node.Addr)
	buckettest.AwaitSamples(t, "the rewritten blocks", between(s.Data, -6*day, 11*day), func(ctx context.Context) (client.Data, error) {
		return buckettest.Unmarked(ctx, s.bucket, eu1)
	})
	check()
	runCommand(t, "bucket", "verify", "--url=http://"+s.node.Addr)
}

// TestWrongMarksOfAnotherCluster starts a new cluster with only the recorded bucket. The new
// cluster has no record of the delete, so it cannot distinguish lost samples from deleted ones and
// leaves the decision to the operator.
func TestWrongMarksOfAnotherCluster(t *testing.T) {
	t.Parallel()
	s := openMarks(t)
	before, err := buckettest.Blocks(s.bucket)
	require.NoError(t, err)
	s.dir = t.TempDir()
	s.restart("", s.bucketFlag())
	want := between(s.Data, -6*day, 0) // The next four days were on the old cluster's disk only.
	for key, samples := range between(s.Data, 4*day, 11*day) {
		want[key] = append(want[key], samples...)
	}
	payments := want[keyOf("payments")]
	delete(want, keyOf("payments"))

	const disputed = "foreign +disputed: .*"
	buckettest.AwaitListed(t, s.node, s.listing(map[string]string{
		replacedWrongly: disputed, deletedSidecar: disputed, deletedOwn: disputed,
		compactedOwn: "foreign +marked for deletion", expiredSidecar: "foreign +ok", expiredOwn: "foreign +ok",
	}))
	buckettest.AwaitSamples(t, "the undisputed samples", want, s.samples)
	require.Contains(t, s.warnings(), "an earlier version marked it for deletion")
	_, err = s.node.Client().ReadAll(t.Context())
	require.ErrorContains(t, err, "an earlier version marked it for deletion", "remote read cannot carry a warning")
	after, err := buckettest.Blocks(s.bucket)
	require.NoError(t, err)
	require.Equal(t, before, after, "a new cluster must not change any block or mark")

	// Without --block, adoption leaves disputed blocks alone.
	runCommand(t, "bucket", "adopt", "--yes", "--url=http://"+s.node.Addr)
	buckettest.AwaitListed(t, s.node, s.listing(map[string]string{expiredSidecar: "adopted +ok", replacedWrongly: disputed}))
	buckettest.AwaitSamples(t, "the undisputed samples", want, s.samples)

	// The second block also holds deleted samples, so the operator repeats the delete first.
	s.delete("secret")
	wrong := s.Blocks[replacedWrongly]
	out := runCommand(t, "bucket", "adopt", "--yes", "--block="+wrong[0], "--block="+wrong[1], "--url=http://"+s.node.Addr)
	require.Contains(t, out, "Adopted 2 blocks.")
	want[keyOf("payments")] = payments
	buckettest.AwaitSamples(t, "the lost series", want, s.samples)
	buckettest.AwaitSamples(t, "all samples in unmarked blocks", want, func(ctx context.Context) (client.Data, error) {
		return buckettest.Unmarked(ctx, s.bucket, eu1)
	})

	// The other disputed blocks add only deleted samples. The operator removes them.
	s.stop()
	for _, id := range slices.Concat(s.Blocks[deletedSidecar], s.Blocks[deletedOwn]) {
		require.NoError(t, os.RemoveAll(filepath.Join(s.bucket, id)))
	}
	s.restart("", s.bucketFlag())
	buckettest.AwaitSamples(t, "remote read", want, s.node.Client().ReadAll)
	require.Empty(t, s.warnings())
}
