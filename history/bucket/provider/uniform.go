// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/thanos-io/objstore"
)

// Uniform wraps a bucket so that every error names the operation and the object, and deleting a
// missing object succeeds. Wrap a bucket before adding a prefix, so that errors show full names.
func Uniform(b objstore.Bucket) objstore.Bucket { return uniform{b} }

type uniform struct{ objstore.Bucket }

// opError is a failed operation. It deliberately lacks a Format method: the errors of objstore
// print a stack trace for the verb %+v, which log/slog uses.
type opError struct {
	op, object, bucket string
	err                error
}

func (e *opError) Error() string {
	return fmt.Sprintf("%s %q in bucket %q: %v", e.op, e.object, e.bucket, e.err)
}

func (e *opError) Unwrap() error { return e.err }

func (u uniform) wrap(op, object string, err error) error {
	if err == nil {
		return nil
	}
	return &opError{op: op, object: object, bucket: u.Name(), err: err}
}

// cause returns the provider's own error, because the S3 client does not follow Unwrap.
func cause(err error) error {
	if e, ok := errors.AsType[*opError](err); ok {
		return e.err
	}
	return err
}

func (u uniform) IsObjNotFoundErr(err error) bool { return u.Bucket.IsObjNotFoundErr(cause(err)) }

func (u uniform) IsAccessDeniedErr(err error) bool { return u.Bucket.IsAccessDeniedErr(cause(err)) }

func (u uniform) IsConditionNotMetErr(err error) bool {
	return u.Bucket.IsConditionNotMetErr(cause(err))
}

func (u uniform) Iter(ctx context.Context, dir string, f func(string) error, options ...objstore.IterOption) error {
	sizesOf(ctx).begin(dir)
	return list(u, dir, f, func(f func(string) error) error { return u.Bucket.Iter(ctx, dir, f, options...) })
}

func (u uniform) IterWithAttributes(ctx context.Context, dir string, f func(objstore.IterObjectAttributes) error, options ...objstore.IterOption) error {
	return list(u, dir, f, func(f func(objstore.IterObjectAttributes) error) error {
		return u.Bucket.IterWithAttributes(ctx, dir, f, options...)
	})
}

// list wraps the errors of a listing, but returns those of the caller's function f unchanged.
func list[T any](u uniform, dir string, f func(T) error, iterate func(func(T) error) error) error {
	var stopped error
	err := iterate(func(item T) error {
		stopped = f(item)
		return stopped
	})
	if stopped != nil {
		return stopped
	}
	return u.wrap("list", strings.TrimSuffix(dir, objstore.DirDelim)+objstore.DirDelim, err)
}

func (u uniform) Exists(ctx context.Context, name string) (bool, error) {
	exists, err := u.Bucket.Exists(ctx, name)
	return exists, u.wrap("stat", name, err)
}

func (u uniform) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	attributes, err := u.Bucket.Attributes(ctx, name)
	return attributes, u.wrap("stat", name, err)
}

// Upload passes r on unwrapped, because providers learn the size of the object from its type.
func (u uniform) Upload(ctx context.Context, name string, r io.Reader, options ...objstore.ObjectUploadOption) error {
	return u.wrap("upload", name, u.Bucket.Upload(ctx, name, r, options...))
}

func (u uniform) Delete(ctx context.Context, name string) error {
	err := u.Bucket.Delete(ctx, name)
	if err != nil && u.Bucket.IsObjNotFoundErr(err) {
		return nil
	}
	return u.wrap("delete", name, err)
}

func (u uniform) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	r, err := u.Bucket.Get(ctx, name)
	if err == io.EOF { // The S3 client reports an empty object like this.
		return objstore.NopCloserWithSize(strings.NewReader("")), nil
	}
	if err != nil {
		return nil, u.wrap("get", name, err)
	}
	return reader{r, u, name}, nil
}

func (u uniform) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	r, err := u.Bucket.GetRange(ctx, name, off, length)
	if err != nil {
		return nil, u.wrap("get range of", name, err)
	}
	return reader{r, u, name}, nil
}

// reader names the object in errors that occur after the download has started.
type reader struct {
	io.ReadCloser
	bucket uniform
	name   string
}

func (r reader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if err != io.EOF {
		err = r.bucket.wrap("read", r.name, err)
	}
	return n, err
}

// ObjectSize implements objstore.ObjectSizer.
func (r reader) ObjectSize() (int64, error) { return objstore.TryToGetSize(r.ReadCloser) }
