// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/client"
)

func TestBackupWithGapsIsStoredAndFails(t *testing.T) {
	const cause = "samples are missing"
	for name, addGap := range map[string]func(s source){
		"list of gaps":     func(s source) { s.Gaps = []string{cause} },
		"previous release": func(s source) { s.LongTerm, s.Excluded = &client.LongTerm{}, []string{cause} },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSource(t, samples{"m": {1}})
			addGap(s)
			repo := NewRepository(s.bucket, "", quiet)
			_, err := repo.TakeSelfContained(t.Context(), s.api, func(*Backup) {})
			require.ErrorContains(t, err, cause)
			made, err := repo.Take(t.Context(), s.api)
			require.ErrorContains(t, err, cause)
			require.NoError(t, verifyBackup(t, s.bucket, made))

			target := newCluster(t, "new", "eu")
			require.ErrorContains(t, target.restore(s.bucket, Restore{}), cause)
			require.Equal(t, "m", target.restored())
			s.requireRestored(samples{"m": {1}}, Restore{AcceptGaps: true})
		})
	}
}

func TestBackupsWithGapsDisplaceNoCompleteOne(t *testing.T) {
	c, repo := newCluster(t, "a", "eu", "m"), NewRepository(objstore.NewInMemBucket(), "", quiet)
	var names []string
	for i, step := range []struct {
		hasGaps bool
		kept    []int
	}{
		{false, []int{0}},
		{false, []int{0, 1}},
		{true, []int{0, 1, 2}},
		{true, []int{0, 1, 2, 3}},
		{true, []int{0, 1, 3, 4}},
		{false, []int{1, 4, 5}},
		{false, []int{5, 6}},
	} {
		c.Index++
		c.Gaps = nil
		if step.hasGaps {
			c.Gaps = []string{"a migration is running"}
		}
		made, err := repo.Take(t.Context(), c.api)
		require.Equal(t, step.hasGaps, err != nil, "%v", err)
		names = append(names, made.Name())
		_, err = repo.Prune(t.Context(), made, 2)
		require.NoError(t, err)
		var want []string
		for _, n := range step.kept {
			want = append(want, names[n])
		}
		got, err := listNames(t.Context(), repo.objects, manifestSuffix)
		require.NoError(t, err)
		require.ElementsMatch(t, want, got, "after backup %d", i)
	}
}

func TestHoldOnABackupWithGapsEnds(t *testing.T) {
	b, c := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m")
	repo := NewRepository(b, "", quiet)
	c.Retention, c.Gaps = &client.Retention{UndoWindow: new(time.Hour)}, []string{"a migration is running"}
	partial, err := repo.Take(t.Context(), c.api)
	require.Error(t, err)
	c.Gaps = nil
	c.set(0, "other")
	complete := c.backUpAndPrune(b, 1)
	require.Contains(t, b.Objects(), manifestObject(partial))

	complete.Holds[0].Until = complete.Time
	require.NoError(t, repo.writeManifest(t.Context(), complete))
	c.backUpAndPrune(b, 1)
	require.NotContains(t, b.Objects(), manifestObject(partial))
}
