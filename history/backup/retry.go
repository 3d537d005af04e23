// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"syscall"

	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/bucket/provider"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// maxReread is about how much a download that breaks off reads again.
const maxReread = 1 << 20

var (
	errNoResume = errors.New("cannot resume the download")
	// errUnavailable is wrapped by the error of a download that may succeed later. Such an error says
	// nothing about the object.
	errUnavailable = errors.New("the storage did not return the object")
)

// retryingBucket repeats the requests that backups and restores make, after transient failures.
type retryingBucket struct {
	objstore.Bucket
	logger *slog.Logger
}

func (b retryingBucket) timed() objstore.Bucket { return bucket.TimeoutBucket{Bucket: b.Bucket} }

func (b retryingBucket) do(ctx context.Context, name string, f func() error) error {
	return progress.Retry(ctx, b.logger.With("object", name), b.isTransient, f)
}

func (b retryingBucket) isTransient(err error) bool {
	_, isLocal := errors.AsType[*fs.PathError](err)
	return !b.IsObjNotFoundErr(err) && !b.IsAccessDeniedErr(err) && !isLocal && !errors.Is(err, errNoResume)
}

// Iter completes the listing before it calls f, so that a retry does not repeat names.
func (b retryingBucket) Iter(ctx context.Context, dir string, f func(string) error, options ...objstore.IterOption) error {
	var names []string
	err := b.do(ctx, dir, func() error {
		names = nil
		return b.timed().Iter(ctx, dir, func(name string) error {
			names = append(names, name)
			return nil
		}, options...)
	})
	for i := 0; i < len(names) && err == nil; i++ {
		err = f(names[i])
	}
	return err
}

func (b retryingBucket) Exists(ctx context.Context, name string) (found bool, err error) {
	err = b.do(ctx, name, func() error {
		found, err = b.timed().Exists(ctx, name)
		return err
	})
	return found, err
}

func (b retryingBucket) Attributes(ctx context.Context, name string) (a objstore.ObjectAttributes, err error) {
	err = b.do(ctx, name, func() error {
		a, err = b.timed().Attributes(ctx, name)
		return err
	})
	return a, err
}

// Delete gives up early, because a prune must not delete after its lease has expired.
func (b retryingBucket) Delete(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, leaseTTL/4)
	defer cancel()
	return b.do(ctx, name, func() error { return b.timed().Delete(ctx, name) })
}

// Upload can only retry if it can read the content again, as with these types.
var (
	_ io.ReaderAt = (*os.File)(nil)
	_ io.ReaderAt = (*bytes.Reader)(nil)
)

func (b retryingBucket) Upload(ctx context.Context, name string, r io.Reader, options ...objstore.ObjectUploadOption) error {
	content, ok := r.(io.ReaderAt)
	size, err := objstore.TryToGetSize(r)
	if !ok || err != nil {
		return b.timed().Upload(ctx, name, r, options...)
	}
	// Each attempt has its own offset, because the transport may still be reading for a failed one.
	return b.do(ctx, name, func() error {
		return b.timed().Upload(ctx, name, sizedReader{io.NewSectionReader(content, 0, size)}, options...)
	})
}

type sizedReader struct{ *io.SectionReader }

// ObjectSize implements objstore.ObjectSizer.
func (r sizedReader) ObjectSize() (int64, error) { return r.Size(), nil }

func (b retryingBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	r := &resumingReader{ctx: ctx, bucket: b, name: name}
	if err := b.do(ctx, name, r.open); err != nil {
		return nil, r.classify(err)
	}
	return r, nil
}

// resumingReader continues a download that breaks off.
type resumingReader struct {
	ctx    context.Context
	bucket retryingBucket
	name   string
	body   io.ReadCloser // Nil after a failure.
	// offset is the number of bytes that Read has returned, and sum is the checksum of those after mark.
	offset, mark int64
	sum          uint32
}

// open starts the download at r.mark. It compares the bytes that it has seen before, so that two
// versions of a small object are never joined. Large objects are immutable, or have checksums.
func (r *resumingReader) open() (err error) {
	if r.mark == 0 {
		r.body, err = r.bucket.timed().Get(r.ctx, r.name)
	} else {
		r.body, err = r.bucket.timed().GetRange(r.ctx, r.name, r.mark, -1)
	}
	if err != nil {
		return err
	}
	h := crc32.NewIEEE()
	if _, err = io.CopyN(h, r.body, r.offset-r.mark); errors.Is(err, io.EOF) || err == nil && h.Sum32() != r.sum {
		err = fmt.Errorf("%w: %s has changed", errNoResume, r.name)
	}
	if err != nil {
		_ = r.Close()
	}
	return err
}

func (r *resumingReader) Read(p []byte) (n int, end error) {
	err := r.bucket.do(r.ctx, r.name, func() error {
		if r.body == nil {
			if err := r.open(); err != nil {
				return err
			}
		}
		if n, end = r.body.Read(p); end == nil || end == io.EOF {
			return nil
		}
		_ = r.Close()
		return end
	})
	if err != nil {
		return 0, r.classify(err)
	}
	if n > 0 && r.offset-r.mark >= maxReread {
		r.mark, r.sum = r.offset, 0
	}
	r.offset, r.sum = r.offset+int64(n), crc32.Update(r.sum, crc32.IEEETable, p[:n])
	return n, end
}

// classify wraps the final error of a download in bucket.ErrCorrupt or errUnavailable, if one applies.
//
// Only EIO proves corruption: that is how btrfs, ZFS and a bad sector report a wrong checksum. No
// status of an object storage does, because throttling and outages can affect single objects too.
func (r *resumingReader) classify(err error) error {
	_, isLocal := errors.AsType[*fs.PathError](err)
	isIOError := isLocal && errors.Is(err, syscall.EIO)
	switch {
	case r.ctx.Err() != nil, provider.IsArchived(err):
		return err
	case isIOError && r.canList():
		return fmt.Errorf("%w: %s is unreadable: %w", bucket.ErrCorrupt, r.name, err)
	case isIOError, r.bucket.isTransient(err):
		return fmt.Errorf("%w %s: %w", errUnavailable, r.name, err)
	}
	return err
}

// canList reports whether the directory of the object is readable. A share whose server is gone
// returns EIO for everything.
func (r *resumingReader) canList() bool {
	dir, _ := path.Split(r.name)
	return r.bucket.timed().Iter(untracked(r.ctx), dir, func(string) error { return nil }) == nil
}

func (r *resumingReader) Close() (err error) {
	if r.body != nil {
		err, r.body = r.body.Close(), nil
	}
	return err
}
