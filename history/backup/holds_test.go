// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

func TestPruneKeepsTheLastCompleteBackup(t *testing.T) {
	rule := expiry.Rule{Matchers: deleted("m", 0).Selectors[0], Retention: time.Hour, Cutoff: 5}
	moved := func(retention time.Duration, listed ...bucket.Block) func(*fakeCluster) {
		return func(c *fakeCluster) {
			c.partitions, c.LongTerm = nil, &client.LongTerm{Blocks: bucket.EncodeBlocks(listed)}
			c.Retention.Cutoff, c.Retention.Bucket, c.Retention.BucketRetention = 120*minute, true, retention
		}
	}
	for name, c := range map[string]struct {
		change func(*fakeCluster)
		held   bool
	}{
		"aging":                   {func(c *fakeCluster) { c.set(0, "m"); c.partitions[0].samples, c.Retention.Cutoff = 5, 10 }, false},
		"new samples":             {func(c *fakeCluster) { c.set(0, "m"); c.partitions[0].samples++ }, false},
		"longer time":             {func(c *fakeCluster) { c.Retention.Longest *= 2 }, false},
		"shorter time":            {func(c *fakeCluster) { c.Retention.Longest /= 2 }, true},
		"shorter time and window": {func(c *fakeCluster) { c.Retention.Longest /= 2; *c.Retention.UndoWindow = 0 }, true},
		"policy":                  {func(c *fakeCluster) { c.RetentionPolicy = expiry.Policy{rule} }, true},
		"lower size":              {func(c *fakeCluster) { c.Retention.SizeBytes, c.Retention.Cutoff = 500, 10 }, true},
		"higher size":             {func(c *fakeCluster) { c.Retention.SizeBytes *= 2 }, false},
		"delete and growth":       {func(c *fakeCluster) { c.set(0, "other"); c.partitions[0].samples++ }, true},
		"moved to the bucket":     {moved(0, bucket.Block{MaxTime: 120 * minute}), false},
		"expired in the bucket":   {moved(time.Hour), false},
		"lost in the bucket":      {moved(0), true},
		"local delete":            {func(c *fakeCluster) { c.set(0, "m"); c.partitions[0].samples-- }, true},
		"delete in the bucket":    {func(c *fakeCluster) { c.LongTerm = &client.LongTerm{Deletes: []bucket.Mask{deleted("x", c.Index)}} }, true},
	} {
		t.Run(name, func(t *testing.T) {
			b, cluster := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m")
			repo := NewRepository(b, "", quiet)
			requireBackups := func(want ...string) {
				names, err := listNames(t.Context(), repo.objects, manifestSuffix)
				require.NoError(t, err)
				require.ElementsMatch(t, want, names)
			}
			cluster.Retention = &client.Retention{SizeBytes: 1000, Longest: 48 * time.Hour, UndoWindow: new(expiry.DefaultUndoWindow)}
			cluster.backUp(b)
			complete := cluster.backUp(b)
			cluster.Index++
			c.change(cluster)
			first, last := cluster.backUpAndPrune(b, 1), cluster.backUpAndPrune(b, 1)
			if !c.held {
				requireBackups(last.Name())
				return
			}
			requireBackups(complete.Name(), last.Name())
			require.NoError(t, verifyBackup(t, b, complete))
			require.WithinDuration(t, first.Time.Add(expiry.DefaultUndoWindow), last.Holds[0].Until, time.Millisecond)

			last.Holds[0].Until = last.Time
			require.NoError(t, repo.writeManifest(t.Context(), last))
			requireBackups(cluster.backUpAndPrune(b, 1).Name())
		})
	}
}
