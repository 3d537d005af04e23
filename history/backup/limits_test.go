// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// lowerLimit replaces a limit for the duration of a test, which must not be parallel.
func lowerLimit(t *testing.T, limit *BatchSize, to BatchSize) {
	before := *limit
	t.Cleanup(func() { *limit = before })
	*limit = to
}

func TestTenYearsFitTheLimitsOfAnImport(t *testing.T) {
	for _, bytes := range []int64{1 << 10, 100 << 20} {
		var parts []blockRange
		for i := range int64(10 * 365 * 12) {
			parts = append(parts, fullRange(Block{MinTime: i * compaction.Partition, MaxTime: (i + 1) * compaction.Partition, Bytes: bytes}, false))
		}
		batches := splitRanges(parts)
		for _, some := range batches {
			require.LessOrEqual(t, len(some), imports.MaxBlocks)
			require.LessOrEqual(t, bytesOf(some), int64(imports.BatchBytes))
		}
		require.True(t, slices.EqualFunc(parts, slices.Concat(batches...), func(a, b blockRange) bool { return a.block == b.block }))
	}
}

// listingBucket counts the names in listings, and the bytes that are written to leases.
type listingBucket struct {
	objstore.Bucket
	names, leaseBytes *int64
}

func (b listingBucket) Iter(ctx context.Context, dir string, f func(string) error, options ...objstore.IterOption) error {
	return b.Bucket.Iter(ctx, dir, func(name string) error {
		*b.names++
		return f(name)
	}, options...)
}

func (b listingBucket) Upload(ctx context.Context, object string, r io.Reader, options ...objstore.ObjectUploadOption) error {
	if size, _ := objstore.TryToGetSize(r); strings.HasSuffix(object, runningSuffix) {
		atomic.AddInt64(b.leaseBytes, size)
	}
	return b.Bucket.Upload(ctx, object, r, options...)
}

func TestWorkOfABackupGrowsLinearly(t *testing.T) {
	const blocks, bytesPerID = 40, 29
	var names, leaseBytes int64
	c := newCluster(t, "a", "eu", slices.Repeat([]string{"m"}, blocks)...)
	made := c.backUp(listingBucket{objstore.NewInMemBucket(), &names, &leaseBytes})
	require.Len(t, made.Blocks, blocks)
	require.Equal(t, blocks, c.listedPartitions)
	require.LessOrEqual(t, names, int64(6*blocks), "the final check lists the four objects of each block")
	require.LessOrEqual(t, leaseBytes, int64(5*blocks*bytesPerID), "this allows for periodic renewals")
}

func TestRestoreAsksForFewDigestsAtOnce(t *testing.T) {
	b := objstore.NewInMemBucket()
	clusterOf(t, 17).backUp(b)
	require.NoError(t, newCluster(t, "new", "eu").restore(b, Restore{}))
}

func TestBackupStaysWithOneCluster(t *testing.T) {
	c := newCluster(t, "a", "eu", "m0", "m1")
	c.beforeExport = func(int) { c.ClusterID = "b" }
	_, err := takeBackup(t.Context(), objstore.NewInMemBucket(), c.api, quiet)
	require.ErrorContains(t, err, "cluster b responded instead of cluster a")
}

func TestInterruptedRestoreCanBeRepeated(t *testing.T) {
	lowerLimit(t, &importLimit, BatchSize{Count: 2, Bytes: imports.BatchBytes})
	b := objstore.NewInMemBucket()
	newCluster(t, "a", "eu", "m0", "m1", "m2", "m3", "m4").backUp(b)
	target := newCluster(t, "new", "eu")
	target.maxImports = 1
	require.ErrorContains(t, target.restore(b, Restore{}), "no more imports")
	require.Equal(t, "m0 m1", target.restored())

	target.maxImports, target.imports = 0, 0
	require.NoError(t, target.restore(b, Restore{}))
	require.Equal(t, 2, target.imports)
	require.Equal(t, "m0 m1 m2 m3 m4", target.restored(), "the fake would keep duplicates")
}

func TestOldestBatchMayExpireDuringRestore(t *testing.T) {
	lowerLimit(t, &importLimit, BatchSize{Count: 1, Bytes: imports.BatchBytes})
	b := objstore.NewInMemBucket()
	newCluster(t, "a", "eu", "m0", "m1").backUp(b)
	target := newCluster(t, "new", "eu")
	target.retention = (time.Since(time.UnixMilli(compaction.Partition)) + expiryMargin/2).Truncate(time.Second).String()
	require.NoError(t, target.restore(b, Restore{}))
	require.ErrorIs(t, target.restore(b, Restore{Until: time.UnixMilli(compaction.Partition - 1)}), errExpiring)
}

// The second attempt finds that the size limit has already dropped the samples of the first.
func TestRestoreFailsAgainWhileTheSizeLimitIsTooLow(t *testing.T) {
	s := newSource(t, samples{"m": {1, 2}}, samples{"m": {121}})
	s.backUp(s.bucket)
	for id, fails := range map[string]bool{"new": true, s.ClusterID: false} {
		target := newCluster(t, id, "eu")
		target.Retention = &client.Retention{Cutoff: compaction.Partition, SizeBytes: 1 << 30}
		if err := target.restore(s.bucket, Restore{}); fails {
			require.ErrorContains(t, err, "raise --storage.tsdb.retention.size")
		} else {
			require.NoError(t, err, "these samples have merely aged out of their own cluster")
		}
	}
}

func TestRestoreThatExceedsTheSizeLimitStoresNothing(t *testing.T) {
	s := newSource(t, samples{"m": {1, 2}}, samples{"m": {121}})
	made := s.backUp(s.bucket)
	target := newCluster(t, "new", "eu")
	target.Retention = &client.Retention{SizeBytes: made.Blocks[1].Bytes}
	err := target.restore(s.bucket, Restore{AcceptGaps: true, AcceptDefaultRetention: true})
	require.ErrorContains(t, err, "in 1 block, such as "+made.Blocks[0].ULID.String())
	require.ErrorContains(t, err, "--accept-size-limit")
	require.Zero(t, target.imports)
	require.NoError(t, target.restore(s.bucket, Restore{AcceptSizeLimit: true}))
}

func TestBackupKeepsTheNewestExemplarsThatFit(t *testing.T) {
	// The cluster has one exemplar of each age, and each takes a little more than exemplarBytes.
	const exemplarBytes = 1000
	ages := []time.Duration{48 * time.Hour, 3 * time.Hour, 30 * time.Minute, 0}
	for name, c := range map[string]struct {
		fitBackup, fitNode, want int
		warning                  string
		busy                     bool
	}{
		"too busy a node":     {fitBackup: 4, fitNode: 3, want: 3, warning: "older_than=6h", busy: true},
		"all fit":             {fitBackup: 4, fitNode: 4, want: 4},
		"too large a backup":  {fitBackup: 2, fitNode: 4, want: 2, warning: "older_than=1h"},
		"too small a node":    {fitBackup: 4, fitNode: 3, want: 3, warning: "older_than=6h"},
		"not even the newest": {fitBackup: 4, fitNode: 0, want: 0, warning: "leaves out all exemplars"},
	} {
		t.Run(name, func(t *testing.T) {
			before := maxExemplarBytes
			t.Cleanup(func() { maxExemplarBytes = before })
			maxExemplarBytes = int64(c.fitBackup+1) * exemplarBytes

			var stored []v1.Exemplar
			for _, age := range ages {
				stored = append(stored, v1.Exemplar{
					Labels:    model.LabelSet{"trace_id": model.LabelValue(strings.Repeat("a", exemplarBytes))},
					Timestamp: model.TimeFromUnix(time.Now().Add(-age).Unix()),
				})
			}
			b, cluster := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0")
			cluster.intercept = func(w http.ResponseWriter, r *http.Request) bool {
				if !strings.HasSuffix(r.URL.Path, "/query_exemplars") {
					return false
				}
				found := slices.DeleteFunc(slices.Clone(stored), func(e v1.Exemplar) bool {
					return int64(e.Timestamp) < millis(r.FormValue("start"))
				})
				if len(found) > c.fitNode && c.busy {
					http.Error(w, `{"errorType":"timeout","error":"waited 10s for memory"}`, http.StatusServiceUnavailable)
					return true
				}
				if len(found) > c.fitNode {
					http.Error(w, `{"error":"not enough memory"}`, http.StatusUnprocessableEntity)
					return true
				}
				assert.NoError(t, json.NewEncoder(w).Encode(map[string]any{"data": []Exemplars{{Exemplars: found}}}))
				return true
			}
			var log strings.Builder
			warnings := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))

			made, err := takeBackup(t.Context(), b, cluster.api, warnings)
			require.NoError(t, err)
			require.Len(t, made.Blocks, 1)
			require.NoError(t, verifyBackup(t, b, made))
			var kept []v1.Exemplar
			for _, series := range made.Exemplars {
				kept = append(kept, series.Exemplars...)
			}
			require.ElementsMatch(t, stored[len(stored)-c.want:], kept)
			require.Contains(t, log.String(), c.warning)
			require.Equal(t, c.warning == "", log.Len() == 0, log.String())
		})
	}
}

func TestRestoreSplitsExemplarsMetadataRulesAndDeletes(t *testing.T) {
	const many, maxBody = 3000, 3 << 20
	b, long := objstore.NewInMemBucket(), strings.Repeat("<", 1200)
	made := newCluster(t, "a", "eu", "m0").backUp(b)
	made.Exemplars = []Exemplars{{SeriesLabels: model.LabelSet{"__name__": "m0"}, Exemplars: make([]v1.Exemplar, many)}}
	made.Metadata, made.LongTerm = map[string][]v1.Metadata{}, &client.LongTerm{Blocks: bucket.EncodeBlocks(nil)}
	for i := range many {
		name := strconv.Itoa(i)
		made.Metadata[name] = []v1.Metadata{{Help: long}}
		made.RuleGroups = append(made.RuleGroups, rulestore.Group{ID: rulestore.ID{Namespace: long[:200], Name: name}})
		made.LongTerm.Deletes = append(made.LongTerm.Deletes, deleted(long[:200], uint64(i)))
	}
	require.NoError(t, NewRepository(b, "", quiet).writeManifest(t.Context(), made))

	var exemplars, metadata, deletes int
	target := newCluster(t, "new", "eu")
	target.Retention = &client.Retention{Bucket: true}
	target.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		assert.Less(t, r.ContentLength, int64(maxBody), r.URL.Path)
		switch strings.TrimPrefix(r.URL.Path, "/") {
		case restoreMetadataPath:
			body, _ := io.ReadAll(r.Body)
			raw, _ := snappy.Decode(nil, body)
			var request prompb.WriteRequest
			assert.NoError(t, request.Unmarshal(raw))
			assert.Less(t, len(raw), maxBody)
			metadata += len(request.Metadata)
			for _, s := range request.Timeseries {
				assert.Less(t, len(s.Exemplars), many)
				exemplars += len(s.Exemplars)
			}
			return true
		case "api/v1/admin/bucket/inherit":
			var masks []json.RawMessage
			assert.NoError(t, json.Unmarshal([]byte(r.FormValue("deletes")), &masks))
			deletes += len(masks)
		}
		return false
	}
	require.NoError(t, target.restore(b, Restore{}))
	require.Equal(t, []int{many, many, many, many}, []int{exemplars, metadata, deletes, len(target.RuleGroups)})
}
