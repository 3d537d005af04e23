// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"io"
	"sync"

	"github.com/thanos-io/objstore"
)

// LazyBucket is a bucket that is opened on first use, so that a node can start while object storage
// is unreachable. It is safe for concurrent use.
type LazyBucket struct {
	open func() (objstore.Bucket, error)

	mu sync.Mutex // guards b
	b  objstore.Bucket
}

// OpenLazy returns a bucket that calls open on first use, and again after each failure.
func OpenLazy(open func() (objstore.Bucket, error)) *LazyBucket { return &LazyBucket{open: open} }

// Open returns the underlying bucket, opening it if necessary.
func (l *LazyBucket) Open() (_ objstore.Bucket, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.b == nil {
		l.b, err = l.open()
	}
	return l.b, err
}

// GetRange calls GetRange on the underlying bucket.
func (l *LazyBucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	b, err := l.Open()
	if err != nil {
		return nil, err
	}
	return b.GetRange(ctx, name, off, length)
}

// Attributes calls Attributes on the underlying bucket.
func (l *LazyBucket) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	b, err := l.Open()
	if err != nil {
		return objstore.ObjectAttributes{}, err
	}
	return b.Attributes(ctx, name)
}

// IsObjNotFoundErr reports whether err means that an object does not exist.
func (l *LazyBucket) IsObjNotFoundErr(err error) bool {
	b, e := l.Open()
	return e == nil && b.IsObjNotFoundErr(err)
}
