// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReplacedObjectsLeaveTheDisk(t *testing.T) {
	f, objects, texts := newFlakyBucket(t, PageSize, 100)
	const secret = "jane.doe@example.org"
	index := append(make([]byte, PageSize-len(secret)), secret...)
	require.NoError(t, f.Upload(t.Context(), "replaced", bytes.NewReader(index)))
	replaced := newObject("replaced", PageSize)
	// load caches one page of each object, and returns a cache that has finished writing them.
	load := func(dir string, slots int64, objects ...*Object) *Cache {
		for _, o := range objects {
			c := open(t, f, dir, slots)
			require.NoError(t, c.Fetch(t.Context(), o, []int{0}))
			require.NoError(t, c.Close())
		}
		c := open(t, f, dir, slots)
		t.Cleanup(func() { require.NoError(t, c.Close()) })
		return c
	}
	hasSecret := func(c *Cache) bool {
		b, err := os.ReadFile(filepath.Join(c.Dir, "pages"))
		require.NoError(t, err)
		return bytes.Contains(b, []byte(secret))
	}

	c := load(t.TempDir(), 10, objects[0], replaced)
	require.True(t, hasSecret(c))
	require.NoError(t, c.Retain(objects))
	require.False(t, hasSecret(c))
	requests := f.requests.Load()
	requirePage(t, c, objects[0], texts[0], 0)
	require.Equal(t, requests, f.requests.Load(), "the other pages stay cached")
	requirePage(t, c, replaced, index, 0)

	c = load(t.TempDir(), 1, replaced, objects[1])
	require.False(t, hasSecret(c), "a short page must overwrite the whole slot")
}
