// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

// flakyPages counts range requests and fails them on demand.
type flakyPages struct {
	objstore.Bucket
	requests atomic.Int64
	fail     atomic.Bool
	latency  atomic.Int64
}

func (f *flakyPages) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	f.requests.Add(1)
	select {
	case <-time.After(time.Duration(f.latency.Load())):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if f.fail.Load() {
		return nil, errors.New("connection refused")
	}
	return f.Bucket.GetRange(ctx, name, off, length)
}

func newFlakyBucket(t *testing.T, sizes ...int) (f *flakyPages, objects []*Object, texts [][]byte) {
	t.Helper()
	f = &flakyPages{Bucket: objstore.NewInMemBucket()}
	for i, size := range sizes {
		text := make([]byte, size)
		for j := range text {
			text[j] = byte(j/PageSize*7 + j + i)
		}
		name := fmt.Sprintf("%d/index", i)
		require.NoError(t, f.Upload(t.Context(), name, bytes.NewReader(text)))
		objects, texts = append(objects, newObject(name, int64(size))), append(texts, text)
	}
	return f, objects, texts
}

func open(t *testing.T, f *flakyPages, dir string, pages int64) *Cache {
	t.Helper()
	c, err := openCache(CacheOptions{Bucket: f, Dir: dir, Bytes: pages * PageSize, Registerer: prometheus.NewRegistry()})
	require.NoError(t, err)
	return c
}

func requirePage(t *testing.T, c *Cache, o *Object, text []byte, n int) {
	t.Helper()
	data, err := c.Read(t.Context(), o, n)
	require.NoError(t, err)
	require.True(t, bytes.Equal(text[n*PageSize:min(len(text), (n+1)*PageSize)], data), "page %d of %s", n, o.Name)
}

func TestPagesSurviveRestart(t *testing.T) {
	f, objects, texts := newFlakyBucket(t, 10*PageSize+100)
	o, text, dir := objects[0], texts[0], t.TempDir()
	c := open(t, f, dir, 100)
	require.NoError(t, c.Fetch(t.Context(), o, []int{0, 1, 4, 10}))
	require.EqualValues(t, 2, f.requests.Load(), "pages separated by a small gap should be fetched in one request")
	for _, n := range []int{0, 1, 2, 3, 4, 10} {
		requirePage(t, c, o, text, n)
	}
	require.EqualValues(t, 2, f.requests.Load())
	require.NoError(t, c.Close())

	f.fail.Store(true)
	c = open(t, f, dir, 100)
	requirePage(t, c, o, text, 10)
	_, err := c.Read(t.Context(), o, 7)
	require.ErrorIs(t, err, ErrUnavailable)
	f.fail.Store(false)
	requirePage(t, c, o, text, 7)
	require.NoError(t, c.Close())

	file, err := os.OpenFile(filepath.Join(dir, "pages"), os.O_RDWR, 0)
	require.NoError(t, err)
	_, err = file.WriteAt([]byte("rotten"), 3*PageSize+5)
	require.NoError(t, errors.Join(err, file.Close()))
	f.requests.Store(0)
	c = open(t, f, dir, 100)
	for n := range 5 {
		requirePage(t, c, o, text, n)
	}
	require.EqualValues(t, 1, f.requests.Load(), "only the corrupt page should be fetched again")
	require.NoError(t, c.Close())
}

// TestLowDiskSpace checks that reads keep working while the cache cannot use the disk.
func TestLowDiskSpace(t *testing.T) {
	f, objects, texts := newFlakyBucket(t, 9*PageSize)
	dir := t.TempDir()
	c := open(t, f, dir, 100)
	defer c.Close()
	full := false
	c.Room = func() bool { return !full }
	requirePage(t, c, objects[0], texts[0], 3)
	c.requests.Wait() // the page is written to disk after Read returns
	full = true
	require.NoError(t, c.Clear())
	for n := range 9 {
		requirePage(t, c, objects[0], texts[0], n)
	}
	c.requests.Wait()
	info, err := os.Stat(filepath.Join(dir, "pages"))
	require.NoError(t, err)
	require.Zero(t, info.Size())
	full = false
	requirePage(t, c, objects[0], texts[0], 3)
	f.fail.Store(true)
	requirePage(t, c, objects[0], texts[0], 3)
}

func TestReadsFailFastInKnownOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, objects, texts := newFlakyBucket(t, 9*PageSize)
		o, text, c := objects[0], texts[0], open(t, f, t.TempDir(), 100)
		defer c.Close()
		timeToFail := func(page int) time.Duration {
			began := time.Now()
			_, err := c.Read(t.Context(), o, page)
			require.ErrorIs(t, err, ErrUnavailable)
			return time.Since(began)
		}
		requirePage(t, c, o, text, 0)
		f.latency.Store(int64(time.Hour))
		require.Equal(t, requestTimeout, timeToFail(1))
		require.Equal(t, pageOutageWait, timeToFail(2))
		require.Zero(t, timeToFail(2), "the request has had its time")
		requirePage(t, c, o, text, 0)

		f.latency.Store(int64(5 * pageOutageWait))
		require.Equal(t, pageOutageWait, timeToFail(3))
		time.Sleep(5 * pageOutageWait)
		requirePage(t, c, o, text, 4) // The abandoned request has ended the outage.

		time.Sleep(requestTimeout + outageExpiry) // The request for page 2 times out.
		require.True(t, c.Unavailable())
		requirePage(t, c, o, text, 5) // An old failure is no proof of an outage.
	})
}

func TestMissingObjects(t *testing.T) {
	f, objects, _ := newFlakyBucket(t, 3*PageSize)
	c := open(t, f, t.TempDir(), 100)
	defer c.Close()
	_, err := c.Read(t.Context(), newObject("gone", 5), 0)
	require.ErrorIs(t, err, ErrCorrupt)
	require.NoError(t, f.Upload(t.Context(), objects[0].Name, bytes.NewReader(make([]byte, PageSize+3))))
	_, err = c.Read(t.Context(), objects[0], 2)
	require.ErrorIs(t, err, ErrCorrupt)
}

// TestCacheIsBounded reads more data than the cache can hold from many goroutines. Every read must
// return the right bytes, and the file must stay within its limit.
func TestCacheIsBounded(t *testing.T) {
	f, objects, texts := newFlakyBucket(t, 9*PageSize, 20*PageSize+1, 5, 13*PageSize-7)
	dir := t.TempDir()
	c := open(t, f, dir, 12)
	var wg sync.WaitGroup
	for seed := range uint64(8) {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(seed, 1))
			for range 300 {
				i := rng.IntN(len(objects))
				count := (len(texts[i]) + PageSize - 1) / PageSize
				n := rng.IntN(count)
				if rng.IntN(4) == 0 {
					var some []int
					for k := n; k < min(count, n+5); k += 1 + rng.IntN(2) {
						some = append(some, k)
					}
					if err := c.Fetch(t.Context(), objects[i], some); err != nil {
						t.Error(err)
					}
				}
				data, err := c.Read(t.Context(), objects[i], n)
				if err != nil || !bytes.Equal(texts[i][n*PageSize:min(len(texts[i]), (n+1)*PageSize)], data) {
					t.Errorf("page %d of %s: %v", n, objects[i].Name, err)
				}
			}
		})
	}
	wg.Wait()
	require.NoError(t, c.Close())
	info, err := os.Stat(filepath.Join(dir, "pages"))
	require.NoError(t, err)
	require.LessOrEqual(t, info.Size(), int64(12*PageSize))

	c = open(t, f, dir, 3)
	defer c.Close()
	require.Len(t, c.slots, 3)
	requirePage(t, c, objects[1], texts[1], 20)
}
