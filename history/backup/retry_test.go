// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

// flakyNetwork is a bucket and a transport that fail every other request of each kind.
type flakyNetwork struct {
	objstore.Bucket
	cluster http.Handler
	down    bool
	failed  sync.Map
}

func (n *flakyNetwork) fails(request string) bool {
	_, again := n.failed.LoadAndDelete(request)
	if !again {
		n.failed.Store(request, true)
	}
	return n.down || !again
}

func breakOff(r io.Reader) io.ReadCloser {
	text, _ := io.ReadAll(r)
	return io.NopCloser(io.MultiReader(bytes.NewReader(text[:len(text)/2]), iotest.ErrReader(io.ErrUnexpectedEOF)))
}

func (n *flakyNetwork) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	r, err := n.Bucket.Get(ctx, name)
	if err == nil && n.fails("get "+name) {
		r = breakOff(r)
	}
	return r, err
}

func (n *flakyNetwork) Upload(ctx context.Context, name string, r io.Reader, _ ...objstore.ObjectUploadOption) error {
	if n.fails("upload " + name) {
		r = breakOff(r)
	}
	return n.Bucket.Upload(ctx, name, r)
}

func (n *flakyNetwork) Iter(ctx context.Context, dir string, f func(string) error, o ...objstore.IterOption) error {
	if err := n.Bucket.Iter(ctx, dir, f, o...); err != nil || !n.fails("list "+dir) {
		return err
	}
	return io.ErrUnexpectedEOF
}

func (n *flakyNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	w, fails := httptest.NewRecorder(), n.fails(r.URL.Path)
	if fails && r.Method == http.MethodPost {
		w.WriteHeader(http.StatusServiceUnavailable)
	} else {
		n.cluster.ServeHTTP(w, r)
	}
	resp := w.Result()
	if resp.Request = r; fails {
		resp.Body = breakOff(resp.Body)
	}
	return resp, nil
}

func TestTransfersAreRetried(t *testing.T) {
	source, target := newCluster(t, "a", "eu", "m0", "m1"), newCluster(t, "new", "eu")
	synctest.Test(t, func(t *testing.T) {
		n := &flakyNetwork{Bucket: objstore.NewInMemBucket(), cluster: source}
		ctx, repo := t.Context(), NewRepository(n, "", quiet)
		flaky := &http.Client{Transport: n}
		source.api.Client, target.api.Client = flaky, flaky
		made, err := repo.Take(ctx, source.api)
		require.NoError(t, err)
		require.NoError(t, repo.Verify(ctx, made, noProgress))
		uploadBlock(t, n.Bucket, "eu", 2, "m2")
		n.cluster = target
		r := Restore{From: n, To: target.api, Logger: quiet, Progress: noProgress}
		require.NoError(t, r.Run(ctx))
		require.Equal(t, "m0 m1 m2", target.restored())

		n.down = true
		start := time.Now()
		require.ErrorContains(t, r.Run(ctx), "after 7 attempts")
		require.ErrorContains(t, repo.Verify(ctx, made, noProgress), "after 7 attempts")
		require.Less(t, time.Since(start), 2*time.Minute)
	})
}

func TestDownloadDoesNotJoinVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := objstore.NewInMemBucket()
		put(t, b, "x", "aaaa")
		r, err := retryingBucket{&flakyNetwork{Bucket: b}, quiet}.Get(t.Context(), "x")
		require.NoError(t, err)
		put(t, b, "x", "bbbb")
		_, err = io.ReadAll(r)
		require.ErrorIs(t, err, errNoResume)
	})
}
