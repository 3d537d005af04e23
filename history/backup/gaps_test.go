// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/compaction"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// refer makes the source's next backup refer to blocks whose samples have left the nodes.
func (s source) refer(listed ...bucket.Block) {
	s.LongTerm = &client.LongTerm{Kept: 500 * minute, Blocks: bucket.EncodeBlocks(listed)}
	s.record("a", 1, 300)
}

// replace uploads the successor of a block in partition 0, and marks that block.
func (s source) replace(x bucket.Block, content samples, removals *bucket.Removals) {
	origin := s.mirror(150)
	origin.Removals = removals
	edit(s.t, s.bucket, s.upload(0, content, origin).ULID.String()+"/meta.json", func(text string) string {
		return strings.Replace(text, `"sources": [`, fmt.Sprintf(`"sources": [%q,`, x.ULID), 1)
	})
	put(s.t, s.bucket, x.ULID.String()+"/deletion-mark.json", "{}")
}

func causes(gaps []Gap) string {
	var all []string
	for _, g := range gaps {
		all = append(all, g.Cause)
	}
	return strings.Join(all, "\n")
}

func verifiedGaps(t *testing.T, in objstore.Bucket, b *Backup, longTerm objstore.Bucket) string {
	references, err := NewRepository(in, "", quiet).VerifyReferences(t.Context(), b, longTerm)
	require.NoError(t, err)
	return causes(references.Gaps)
}

func TestLaterDeletes(t *testing.T) {
	for _, state := range []string{"pending", "rewritten", "by a later cluster", "of all series"} {
		t.Run(state, func(t *testing.T) {
			s := newSource(t)
			x := s.upload(0, samples{"earlier": {1}, "later": {2, 3}, "kept": {4}}, s.mirror(50))
			s.refer(x)
			s.LongTerm.Deletes = []bucket.Mask{deleted("earlier", 90)}
			at := s.backUp(s.bucket).Time.UnixMilli()
			left, count := samples{"kept": {4}}, 2
			switch state {
			case "by a later cluster":
				s.record("b", at+1, at+3, deleted("later", uint64(at+2)))
			case "of all series":
				m := deleted("", 120)
				m.Selectors = [][]*labels.Matcher{{everySeries}}
				s.record("a", 1, 300, m)
				put(t, s.bucket, x.ULID.String()+"/deletion-mark.json", "{}")
				left, count = samples{}, 3
			case "rewritten":
				s.replace(x, left, nil)
				fallthrough
			default:
				s.record("a", 1, 300, deleted("later", 120), deleted("earlier", 130), deleted("later", 140))
			}
			var result Result
			s.requireRestored(left, Restore{Finished: func(r Result) { result = r }})
			require.Equal(t, Result{Deleted: int64(count)}, result)
			s.requireRestored(samples{"later": {2, 3}, "kept": {4}}, Restore{IgnoreLaterDeletes: true})
		})
	}

	t.Run("of an HA pair, and of an upload after the backup", func(t *testing.T) {
		s := newSource(t)
		a, b := s.upload(0, samples{"m": {2, 4, 6}}, nil, "replica", "A"), s.upload(0, samples{"m": {3, 5}}, nil, "replica", "B")
		a.Replica, b.Replica = "A", "B"
		s.refer(a, b)
		require.ErrorContains(t, s.restore(s.bucket, Restore{IgnoreLaterDeletes: true}), "needs a backup")
		s.backUp(s.bucket)
		put(t, s.bucket, s.upload(1, samples{"m": {121}}, s.mirror(110)).ULID.String()+"/deletion-mark.json", "{}")
		s.record("a", 1, 300, deleted("m", 120))
		s.requireRestored(samples{}, Restore{Finished: func(r Result) { require.Equal(t, Result{Deleted: 4}, r) }})
		s.requireRestored(samples{"m": {2, 4, 6, 121}}, Restore{IgnoreLaterDeletes: true})
	})
}

func TestEveryPartOfARewriteIsNeeded(t *testing.T) {
	s := newSource(t)
	x := s.upload(0, samples{"m": {1, 100}}, s.mirror(50))
	s.refer(x)
	made := s.backUp(s.bucket)
	first := s.upload(0, samples{"m": {1}}, s.mirror(140))
	part := bucket.Part{BlockDesc: tsdb.BlockDesc{ULID: first.ULID, MaxTime: 60 * minute}, Index: 150}
	s.replace(x, samples{"m": {100}}, &bucket.Removals{Parts: []bucket.Part{part}})
	require.NoError(t, bucket.Delete(t.Context(), s.bucket, x.ULID, false))
	s.requireRestored(samples{"m": {1, 100}}, Restore{})

	require.NoError(t, bucket.Delete(t.Context(), s.bucket, first.ULID, false))
	require.Equal(t, causeGone, verifiedGaps(t, s.bucket, made, nil))
}

func TestLastPartIsEmptied(t *testing.T) {
	s := newSource(t)
	x := s.upload(0, samples{"m": {1}, "secret": {100}}, s.mirror(50))
	s.refer(x)
	made := s.backUp(s.bucket)
	first, last := s.upload(0, samples{"m": {1}}, s.mirror(140)), ulid.Make()
	require.NoError(t, bucket.Delete(t.Context(), s.bucket, x.ULID, false))
	markBy := func(cluster string) {
		part := bucket.Part{BlockDesc: tsdb.BlockDesc{ULID: first.ULID, MaxTime: 60 * minute}, Index: 150}
		origin := s.mirror(170)
		origin.Cluster, origin.Removals = cluster, &bucket.Removals{NewestDelete: 160, Parts: []bucket.Part{part}}
		proof := &bucket.Proof{Cluster: cluster, Sources: []ulid.ULID{x.ULID, last}, Origin: origin}
		require.NoError(t, bucket.WriteMark(t.Context(), s.bucket, bucket.DeletionMark{ID: last, Details: bucket.Emptied, DeletionTime: 1, Proof: proof}))
	}
	markBy("another")
	require.Equal(t, causeGone, verifiedGaps(t, s.bucket, made, nil))

	markBy("a")
	s.requireRestored(samples{"m": {1}}, Restore{Finished: func(r Result) { require.Equal(t, causeDeleted, causes(r.Uncounted)) }})
	require.Equal(t, causeDeleted, verifiedGaps(t, s.bucket, made, nil))

	require.NoError(t, bucket.Delete(t.Context(), s.bucket, first.ULID, false))
	require.ErrorContains(t, newCluster(t, "new", "eu").restore(s.bucket, Restore{}), first.ULID.String())
}

func TestOriginalIsGone(t *testing.T) {
	policy := expiry.Policy{{Matchers: deleted("debug", 0).Selectors[0], Retention: time.Hour, Cutoff: 999 * minute}}
	expiredAt := func(index uint64) *bucket.Removals {
		return &bucket.Removals{Expired: map[uint64]expiry.Policy{index: policy}}
	}
	for name, c := range map[string]struct {
		lost            bool
		removals        *bucket.Removals
		targetPolicy    expiry.Policy
		restore, verify string
	}{
		"lost":                     {lost: true, restore: causeGone, verify: causeGone},
		"compacted":                {removals: &bucket.Removals{KnownAfter: 80, NewestDelete: 90}},
		"older release":            {restore: causeRewritten, verify: causeRewritten},
		"older release in between": {removals: &bucket.Removals{KnownAfter: 110}, restore: causeRewritten, verify: causeRewritten},
		"later delete":             {removals: &bucket.Removals{NewestDelete: 120}, verify: causeDeleted},
		"earlier policy":           {removals: expiredAt(40)},
		"reverted policy":          {removals: expiredAt(150), restore: causeExpired, verify: causeExpired},
		"intended policy":          {removals: expiredAt(150), targetPolicy: policy, verify: causeExpired},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSource(t)
			x := s.upload(0, samples{"m": {1}}, s.mirror(50))
			s.refer(x)
			made := s.backUp(s.bucket)
			made.Time = made.Time.AddDate(-1, 0, 0) // Age excuses nothing.
			require.NoError(t, NewRepository(s.bucket, "", quiet).writeManifest(t.Context(), made))
			if !c.lost {
				s.replace(x, samples{"m": {1}}, c.removals)
			}
			require.NoError(t, bucket.Delete(t.Context(), s.bucket, x.ULID, false))
			require.Equal(t, c.verify, verifiedGaps(t, s.bucket, made, nil))

			target := newCluster(t, "new", "eu")
			target.RetentionPolicy = c.targetPolicy
			for _, accept := range []bool{false, true} {
				err := target.restore(s.bucket, Restore{AcceptGaps: accept, Finished: func(r Result) {
					require.Equal(t, c.restore, causes(r.Gaps))
					require.Equal(t, c.verify == causeDeleted, causes(r.Uncounted) == causeDeleted)
				}})
				require.Equal(t, accept || c.restore == "", err == nil, "%v", err)
			}
		})
	}
}

func TestLongTermStorageElsewhere(t *testing.T) {
	s, backups, file := newSource(t), objstore.NewInMemBucket(), filepath.Join(t.TempDir(), "bucket.yml")
	config := fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", t.TempDir())
	var err error
	s.bucket, err = bucket.Open(config)
	require.NoError(t, err)
	x := s.upload(0, samples{"m": {1}}, s.mirror(50))
	s.refer(x)
	s.LongTerm.ConfigFile = file
	made, elsewhere := s.backUp(backups), source{s.fakeCluster, backups}

	require.Equal(t, fmt.Sprintf(causeElsewhere, "--from or "+file), verifiedGaps(t, backups, made, nil))
	require.Empty(t, verifiedGaps(t, backups, made, s.bucket))
	elsewhere.requireRestored(samples{"m": {1}}, Restore{LongTerm: s.bucket})

	target := bucketTarget(t, "1d", x)
	target.bucketFault = "index is missing"
	require.ErrorContains(t, target.restore(backups, Restore{}), "index is missing")
	require.ErrorContains(t, target.restore(backups, Restore{LongTerm: s.bucket}), "in the bucket of the target cluster")
	target.bucketFault = ""
	require.NoError(t, target.restore(backups, Restore{}))

	require.NoError(t, os.WriteFile(file, config, 0o600))
	require.Empty(t, verifiedGaps(t, backups, made, nil))
	elsewhere.requireRestored(samples{"m": {1}}, Restore{})

	edit(t, s.bucket, x.ULID.String()+"/chunks/000001", flipBit)
	require.Contains(t, verifiedGaps(t, backups, made, nil), "checksum")
	require.NoError(t, s.bucket.Delete(t.Context(), x.ULID.String()+"/index"))
	require.ErrorContains(t, bucketTarget(t, "1d").restore(backups, Restore{}), "1 block could not be read")
}

func TestDefaultRetentionIsNoDecision(t *testing.T) {
	for _, c := range []struct {
		source time.Duration
		chosen bool
		fails  bool
	}{
		{expiry.Forever, false, true},
		{0, false, true},
		{expiry.Forever, true, false},
		{imports.DefaultRetention, false, false},
	} {
		s := newSource(t, samples{"old": {1}})
		s.Retention = &client.Retention{Longest: c.source}
		s.backUp(s.bucket)
		recent := time.Now().Add(-24*time.Hour).UnixMilli() / compaction.Partition
		s.upload(int(recent), samples{"recent": {recent * 120}}, nil)
		target := newCluster(t, "new", "eu")
		target.retention = "15d"
		target.RetentionChosen = c.chosen
		if c.fails {
			require.ErrorContains(t, target.restore(s.bucket, Restore{}), "default retention")
			others := Restore{AcceptGaps: true, AcceptSizeLimit: true}
			require.ErrorContains(t, target.restore(s.bucket, others), "--accept-default-retention")
			require.Zero(t, target.imports)
		}
		require.NoError(t, target.restore(s.bucket, Restore{AcceptDefaultRetention: c.fails}))
		require.Equal(t, "recent", target.restored())
	}
}

func TestVerifyExcusesOnlyExpiry(t *testing.T) {
	for retention, gap := range map[time.Duration]string{0: causeGone, time.Hour: ""} {
		s := newSource(t)
		x := s.upload(0, samples{"m": {1}}, s.mirror(50))
		s.refer(x)
		s.Retention = &client.Retention{Bucket: true, BucketRetention: retention}
		made := s.backUp(s.bucket)
		edit(t, s.bucket, x.ULID.String()+"/meta.json", strings.NewReplacer("7200000", "3600000").Replace)
		require.Contains(t, verifiedGaps(t, s.bucket, made, nil), "shorter time range")

		require.NoError(t, bucket.Delete(t.Context(), s.bucket, x.ULID, false))
		got, err := NewRepository(s.bucket, "", quiet).VerifyReferences(t.Context(), made, nil)
		require.NoError(t, err)
		require.Equal(t, gap, causes(got.Gaps))
		require.Len(t, got.Expired, 1-len(got.Gaps))
	}
}

func TestHolesWithoutBackup(t *testing.T) {
	s := newSource(t)
	for _, partition := range []int64{0, 1, 3} {
		s.upload(int(partition), samples{"m": {120 * partition}}, nil)
	}
	s.requireRestored(samples{"m": {0, 120, 360}}, Restore{Finished: func(r Result) {
		require.Equal(t, []Gap{{MinTime: 240 * minute, MaxTime: 360 * minute, Cause: causeHole}}, r.Holes)
	}})
}

func TestBackupFolderIsNoLongTermStorage(t *testing.T) {
	s := newSource(t, samples{"m": {1}})
	s.backUp(s.bucket)
	require.ErrorContains(t, s.restore(objstore.NewPrefixedBucket(s.bucket, folder), Restore{}), "pass its parent")
}

func TestUploadBesideAMergedImportIsRead(t *testing.T) {
	s := newSource(t)
	x := s.upload(0, samples{"uploaded": {1}}, s.mirror(50))
	x.Owner, x.Mirror, x.Index = bucket.Own, true, 50
	s.refer(x)
	s.LongTerm.Kept = 0
	s.backUp(s.bucket)
	mixed := s.mirror(150)
	mixed.Mirror, mixed.Removals = false, &bucket.Removals{}
	s.upload(0, samples{"imported": {1}}, mixed)
	s.requireRestored(samples{"uploaded": {1}, "imported": {1}}, Restore{})
}
