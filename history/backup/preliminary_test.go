// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
)

// kindsIn describes the backups of a repository, oldest first.
func kindsIn(t *testing.T, repo *Repository) (kinds []string) {
	l, err := repo.List(t.Context())
	require.NoError(t, err)
	for _, b := range l.Backups {
		switch {
		case b.Preliminary:
			kinds = append(kinds, "preliminary")
		case b.SelfContained:
			kinds = append(kinds, "self-contained")
		default:
			kinds = append(kinds, "ordinary")
		}
	}
	return kinds
}

// addWindows gives the bucket one more block for each of n windows, and returns all of its blocks.
func (s source) addWindows(listed []bucket.Block, n int) []bucket.Block {
	for range n {
		partition := 24 * (len(listed) + 1)
		content := samples{"old": {int64(120*partition + 1)}}
		listed, s.inBucket = append(listed, s.upload(partition, content, nil)), append(s.inBucket, content.write(s.t, partition))
	}
	s.refer(listed...)
	return listed
}

func TestCopyFailsForBlocksThatQueriesLeaveOut(t *testing.T) {
	s, repo := newSource(t, samples{"recent": {1}}), NewRepository(objstore.NewInMemBucket(), "", quiet)
	s.addWindows(nil, 1)
	s.Excluded = []string{"other labels"}
	_, err := repo.TakeSelfContained(t.Context(), s.inProcess(), func(*Backup) {})
	require.ErrorContains(t, err, "other labels")
	require.Equal(t, []string{"self-contained"}, kindsIn(t, repo), "the other samples are saved")
}

func TestCopyFailsIfTheBucketIsNeverListed(t *testing.T) {
	s := newSource(t, samples{"recent": {1}})
	s.addWindows(nil, 1)
	s.Unlisted = true
	synctest.Test(t, func(t *testing.T) {
		repo, start := NewRepository(objstore.NewInMemBucket(), "", quiet), time.Now()
		_, err := repo.TakeSelfContained(t.Context(), s.inProcess(), func(*Backup) {})
		require.ErrorContains(t, err, "has not listed its bucket")
		require.GreaterOrEqual(t, time.Since(start), listingTimeout)
		require.Len(t, kindsIn(t, repo), 1, "the samples of the nodes are saved")
	})
}

func TestLongCopyDoesNotDelayTheRecentSamples(t *testing.T) {
	const windows, exportTime = 5, 40 * time.Minute
	s, backups := newSource(t, samples{"recent": {1}}), objstore.NewInMemBucket()
	s.addWindows(nil, windows)
	synctest.Test(t, func(t *testing.T) {
		repo, copies, reports := NewRepository(backups, "", quiet), 0, 0
		s.beforeExport = func(partition int) {
			if partition == 0 {
				return
			}
			l, err := repo.List(t.Context())
			require.NoError(t, err)
			require.Len(t, l.Backups, 1, "each preliminary backup replaces the previous one")
			require.Len(t, l.Backups[0].Blocks, 1)
			require.Less(t, time.Since(l.Backups[0].Time), preliminaryInterval)
			copies++
			time.Sleep(exportTime)
		}
		made, err := repo.TakeSelfContained(t.Context(), s.inProcess(), func(*Backup) { reports++ })
		require.NoError(t, err)
		require.Equal(t, windows, copies)
		require.Equal(t, windows+1, s.exports, "the copy reuses the block of the preliminary backup")
		require.Equal(t, windows/2, reports)
		require.Equal(t, []string{"self-contained"}, kindsIn(t, repo))
		require.Len(t, made.Blocks, windows+1)
		require.Equal(t, 1+len(made.Blocks), topLevel(t, backups))
	})
}

func TestBucketOutageDoesNotStopTheBackupOfTheNodes(t *testing.T) {
	s, backups := newSource(t, samples{"recent": {1}}), objstore.NewInMemBucket()
	listed := s.addWindows(nil, 1)
	target := newCluster(t, "new", "eu")
	synctest.Test(t, func(t *testing.T) {
		repo := NewRepository(backups, "", quiet)
		take := func() error {
			time.Sleep(time.Minute)
			_, err := repo.TakeSelfContained(t.Context(), s.inProcess(), func(*Backup) { t.Error("a failure is no progress") })
			return err
		}
		require.NoError(t, take())

		s.addWindows(listed, 1)
		s.set(0, "")
		s.content[0] = samples{"recent": {1, 2}}
		s.intercept = func(w http.ResponseWriter, r *http.Request) bool {
			needsBucket := r.FormValue("long_term") == "true"
			if needsBucket {
				http.Error(w, "the bucket is down", http.StatusServiceUnavailable)
			}
			return needsBucket
		}
		for range 2 {
			require.ErrorContains(t, take(), "there is only the preliminary backup")
			require.Equal(t, []string{"self-contained", "preliminary"}, kindsIn(t, repo))
		}
		r := Restore{From: backups, To: target.inProcess(), TempDir: target.tempDir, Logger: quiet}
		require.ErrorContains(t, r.Run(t.Context()), "also restore the newest self-contained backup")
		require.Equal(t, "recent", target.restored())

		s.intercept = nil
		require.NoError(t, take())
		require.Equal(t, []string{"self-contained", "self-contained"}, kindsIn(t, repo))
	})
}

func TestNeedsCopyWaitsForTheFirstListing(t *testing.T) {
	s := newSource(t)
	s.addWindows(nil, 1)
	listed := s.LongTerm
	s.Retention = &client.Retention{Bucket: true}
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		s.intercept = func(http.ResponseWriter, *http.Request) bool {
			s.LongTerm = nil
			if time.Since(start) > listingTimeout/2 {
				s.LongTerm = listed
			}
			return false
		}
		needed, err := NewRepository(s.bucket, "", quiet).NeedsCopy(t.Context(), s.inProcess())
		require.NoError(t, err)
		require.False(t, needed, "the bucket must not be copied into itself")
	})
}

func TestNeedsCopy(t *testing.T) {
	s := newSource(t)
	needsCopy := func(to objstore.Bucket) bool {
		needed, err := NewRepository(to, "", quiet).NeedsCopy(t.Context(), s.api)
		require.NoError(t, err)
		return needed
	}
	require.False(t, needsCopy(objstore.NewInMemBucket()), "the cluster has no bucket")
	listed := s.addWindows(nil, 1)
	oldCopy := objstore.NewInMemBucket()
	put(t, oldCopy, listed[0].ULID.String()+"/meta.json", "{}")
	s.addWindows(listed, 1)
	require.True(t, needsCopy(objstore.NewInMemBucket()))
	require.True(t, needsCopy(oldCopy))
	require.False(t, needsCopy(s.bucket))
}
