// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package active

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// open begins a run whose process is never ended properly unless the test closes it.
func open(t *testing.T, name string) (*File, *End) {
	t.Helper()
	f, last, err := Open(name)
	require.NoError(t, err)
	t.Cleanup(func() { _ = f.Close() })
	return f, last
}

func TestNextRunKnowsWhatWasUnderWay(t *testing.T) {
	name := filepath.Join(t.TempDir(), "work.active")
	f, last := open(t, name)
	require.Nil(t, last, "nothing was there")
	long := "sum(" + strings.Repeat("ü", 1000) + ")"
	f.Begin(ID("query", long), "query", long, true)
	done := f.Begin(ID("query", "up"), "query", "up", true)
	f.Begin(ID("scrape", "http://a/metrics"), "scrape", "http://a/metrics", false)
	f.End(done)
	f.Beat(90, 100)

	f, last = open(t, name) // the former process was killed
	require.NotNil(t, last)
	require.Equal(t, []int64{90, 100}, []int64{last.UsedBytes, last.LimitBytes})
	require.Len(t, last.Doing, 2)
	query, scrape := last.Doing[0], last.Doing[1]
	require.Equal(t, ID("query", long), query.ID, "the whole text counts")
	require.True(t, query.First)
	require.True(t, strings.HasPrefix(long, query.Name) && len(query.Name) > 400, query.Name)
	require.Equal(t, "http://a/metrics", scrape.Name)
	require.False(t, scrape.First)

	require.NoError(t, f.Close())
	f.End(f.Begin(1, "query", "late", true)) // whoever is late at an orderly end finds no mapping
	_, last = open(t, name)
	require.Nil(t, last, "an orderly end has nothing to tell")
}

func TestWhatMakesNoSenseIsNotTold(t *testing.T) {
	name := filepath.Join(t.TempDir(), "work.active")
	for _, content := range []string{"", "x", magic, magic + strings.Repeat("\xff", headSize+slots*slotSize-len(magic))} {
		require.NoError(t, os.WriteFile(name, []byte(content), 0o666))
		_, last := open(t, name)
		if last != nil {
			require.Empty(t, last.Doing)
		}
	}
}

func TestMoreWorkThanSlots(t *testing.T) {
	f, _ := open(t, filepath.Join(t.TempDir(), "work.active"))
	for range slots {
		require.NotZero(t, f.Begin(1, "query", "up", false))
	}
	require.Zero(t, f.Begin(1, "query", "up", false))
	f.End(0)
	f.End(headSize)
	require.NotZero(t, f.Begin(1, "query", "up", false))
}
