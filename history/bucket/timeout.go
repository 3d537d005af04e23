// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"io"
	"time"

	"github.com/thanos-io/objstore"
)

const (
	// requestTimeout limits a request, including reading its response.
	requestTimeout = 5 * time.Minute
	// listTimeout limits a listing, which consists of many requests.
	listTimeout = 30 * time.Minute
	// uploadTimeout allows for a 512 MiB chunk segment over a slow link.
	uploadTimeout = 2 * time.Hour
)

// TimeoutBucket adds a deadline to the requests of a bucket, so that a half-open connection cannot
// block the caller.
type TimeoutBucket struct{ objstore.Bucket }

// Iter implements objstore.Bucket.
func (b TimeoutBucket) Iter(ctx context.Context, dir string, f func(string) error, options ...objstore.IterOption) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	return b.Bucket.Iter(ctx, dir, f, options...)
}

// Exists implements objstore.Bucket.
func (b TimeoutBucket) Exists(ctx context.Context, name string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return b.Bucket.Exists(ctx, name)
}

// Attributes implements objstore.Bucket.
func (b TimeoutBucket) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return b.Bucket.Attributes(ctx, name)
}

// Delete implements objstore.Bucket.
func (b TimeoutBucket) Delete(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return b.Bucket.Delete(ctx, name)
}

// Upload implements objstore.Bucket.
func (b TimeoutBucket) Upload(ctx context.Context, name string, r io.Reader, options ...objstore.ObjectUploadOption) error {
	ctx, cancel := context.WithTimeout(ctx, uploadTimeout)
	defer cancel()
	return b.Bucket.Upload(ctx, name, r, options...)
}

// Get implements objstore.Bucket.
func (b TimeoutBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	r, err := b.Bucket.Get(ctx, name)
	if err != nil {
		cancel()
		return nil, err
	}
	return cancelOnClose{r, cancel}, nil
}

// cancelOnClose cancels the request's context when the reader is closed.
type cancelOnClose struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (e cancelOnClose) Close() error {
	defer e.cancel()
	return e.ReadCloser.Close()
}

// ObjectSize implements objstore.ObjectSizer.
func (e cancelOnClose) ObjectSize() (int64, error) { return objstore.TryToGetSize(e.ReadCloser) }
