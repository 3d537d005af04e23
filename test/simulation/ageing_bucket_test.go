// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"io"
	"sync/atomic"

	"github.com/thanos-io/objstore"
)

// countingBucket counts the requests to a bucket and their bytes.
type countingBucket struct {
	objstore.Bucket
	requests, deletes, uploaded, downloaded atomic.Int64
}

func (b *countingBucket) Iter(ctx context.Context, dir string, f func(string) error, o ...objstore.IterOption) error {
	b.requests.Add(1)
	return b.Bucket.Iter(ctx, dir, f, o...)
}

func (b *countingBucket) Exists(ctx context.Context, name string) (bool, error) {
	b.requests.Add(1)
	return b.Bucket.Exists(ctx, name)
}

func (b *countingBucket) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	b.requests.Add(1)
	return b.Bucket.Attributes(ctx, name)
}

func (b *countingBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.download(b.Bucket.Get(ctx, name))
}

func (b *countingBucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	return b.download(b.Bucket.GetRange(ctx, name, off, length))
}

func (b *countingBucket) download(r io.ReadCloser, err error) (io.ReadCloser, error) {
	b.requests.Add(1)
	if err != nil {
		return nil, err
	}
	return io.NopCloser(countingReader{r, &b.downloaded}), nil // The object is in memory.
}

func (b *countingBucket) Upload(ctx context.Context, name string, r io.Reader, o ...objstore.ObjectUploadOption) error {
	b.requests.Add(1)
	return b.Bucket.Upload(ctx, name, countingReader{r, &b.uploaded}, o...)
}

func (b *countingBucket) Delete(ctx context.Context, name string) error {
	b.requests.Add(1)
	b.deletes.Add(1)
	return b.Bucket.Delete(ctx, name)
}

type countingReader struct {
	io.Reader
	bytes *atomic.Int64
}

func (r countingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.bytes.Add(int64(n))
	return n, err
}
