// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"io"
	"time"

	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// requestTimeout limits how long a request may go without moving a byte or a name.
const requestTimeout = 5 * time.Minute

// TimeoutBucket ends the requests of a bucket that stall, so that a half-open connection cannot
// block the caller. A transfer or listing may take any time while it advances. Its progress, and
// each answered request, ticks the caller's context.
type TimeoutBucket struct{ objstore.Bucket }

// Iter implements objstore.Bucket. The time in f counts as a stall, so f must not do long work.
func (b TimeoutBucket) Iter(ctx context.Context, dir string, f func(string) error, options ...objstore.IterOption) error {
	return b.watch(ctx, func(ctx context.Context) error {
		return b.Bucket.Iter(ctx, dir, ticking(ctx, f), options...)
	})
}

// IterWithAttributes is like Iter.
func (b TimeoutBucket) IterWithAttributes(ctx context.Context, dir string, f func(objstore.IterObjectAttributes) error, options ...objstore.IterOption) error {
	return b.watch(ctx, func(ctx context.Context) error {
		return b.Bucket.IterWithAttributes(ctx, dir, ticking(ctx, f), options...)
	})
}

func ticking[T any](ctx context.Context, f func(T) error) func(T) error {
	tracker := progress.From(ctx)
	return func(item T) error {
		tracker.Tick()
		return f(item)
	}
}

// Exists implements objstore.Bucket.
func (b TimeoutBucket) Exists(ctx context.Context, name string) (exists bool, err error) {
	err = b.watch(ctx, func(ctx context.Context) error {
		exists, err = b.Bucket.Exists(ctx, name)
		return err
	})
	return exists, err
}

// Attributes implements objstore.Bucket.
func (b TimeoutBucket) Attributes(ctx context.Context, name string) (a objstore.ObjectAttributes, err error) {
	err = b.watch(ctx, func(ctx context.Context) error {
		a, err = b.Bucket.Attributes(ctx, name)
		return err
	})
	return a, err
}

// Delete implements objstore.Bucket.
func (b TimeoutBucket) Delete(ctx context.Context, name string) error {
	return b.watch(ctx, func(ctx context.Context) error { return b.Bucket.Delete(ctx, name) })
}

// Upload implements objstore.Bucket.
func (b TimeoutBucket) Upload(ctx context.Context, name string, r io.Reader, options ...objstore.ObjectUploadOption) error {
	return b.watch(ctx, func(ctx context.Context) error {
		return b.Bucket.Upload(ctx, name, newUploadSource(ctx, r), options...)
	})
}

// watch runs a request that ends when it returns.
func (b TimeoutBucket) watch(ctx context.Context, request func(context.Context) error) error {
	ctx, cancel := progress.Watch(ctx, requestTimeout)
	defer cancel()
	err := request(ctx)
	if err == nil || b.IsObjNotFoundErr(err) {
		progress.Tick(ctx)
	}
	return err
}

// Get implements objstore.Bucket.
func (b TimeoutBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return watchDownload(ctx, func(ctx context.Context) (io.ReadCloser, error) { return b.Bucket.Get(ctx, name) })
}

// GetRange implements objstore.Bucket.
func (b TimeoutBucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	return watchDownload(ctx, func(ctx context.Context) (io.ReadCloser, error) {
		return b.Bucket.GetRange(ctx, name, off, length)
	})
}

func watchDownload(ctx context.Context, open func(context.Context) (io.ReadCloser, error)) (io.ReadCloser, error) {
	ctx, cancel := progress.Watch(ctx, requestTimeout)
	body, err := open(ctx)
	if err != nil {
		cancel()
		return nil, err
	}
	return download{progress.Reader(ctx, body), body, cancel}, nil
}

// download cancels the request's context when it is closed.
type download struct {
	io.Reader
	body   io.ReadCloser
	cancel context.CancelFunc
}

func (d download) Close() error {
	defer d.cancel()
	return d.body.Close()
}

// ObjectSize implements objstore.ObjectSizer.
func (d download) ObjectSize() (int64, error) { return objstore.TryToGetSize(d.body) }

// newUploadSource returns a reader that ticks. It keeps the methods of r with which clients learn
// the size of an object, repeat a request, and send parts without copying them into memory.
func newUploadSource(ctx context.Context, r io.Reader) io.Reader {
	source := uploadSource{progress.Reader(ctx, r), r}
	if file, ok := r.(randomAccess); ok {
		return seekableSource{source, file, progress.From(ctx)}
	}
	return source
}

type uploadSource struct {
	io.Reader
	original io.Reader
}

// ObjectSize implements objstore.ObjectSizer.
func (s uploadSource) ObjectSize() (int64, error) { return objstore.TryToGetSize(s.original) }

type randomAccess interface {
	io.Seeker
	io.ReaderAt
}

type seekableSource struct {
	uploadSource
	randomAccess
	tracker *progress.Tracker
}

func (s seekableSource) ReadAt(p []byte, off int64) (int, error) {
	n, err := s.randomAccess.ReadAt(p, off)
	if n > 0 {
		s.tracker.Tick()
	}
	return n, err
}
