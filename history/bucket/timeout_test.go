// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// slowBucket pauses before each byte and each name.
type slowBucket struct {
	objstore.Bucket
	pause time.Duration
}

type slowReader struct {
	io.Reader
	wait func() error
}

func (r slowReader) Read(p []byte) (int, error) {
	if err := r.wait(); err != nil {
		return 0, err
	}
	return iotest.OneByteReader(r.Reader).Read(p)
}

func (b slowBucket) slow(ctx context.Context, r io.Reader) slowReader {
	return slowReader{r, func() error { time.Sleep(b.pause); return ctx.Err() }}
}

func (b slowBucket) Upload(ctx context.Context, _ string, r io.Reader, _ ...objstore.ObjectUploadOption) error {
	_, err := io.ReadAll(b.slow(ctx, r))
	return err
}

func (b slowBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return io.NopCloser(b.slow(ctx, strings.NewReader(name))), nil
}

func (b slowBucket) Iter(ctx context.Context, dir string, f func(string) error, _ ...objstore.IterOption) (err error) {
	for i := 0; i < len(dir) && err == nil; i++ {
		if err = b.slow(ctx, nil).wait(); err == nil {
			err = f(dir)
		}
	}
	return err
}

func TestOnlyStalledRequestsTimeOut(t *testing.T) {
	text := strings.Repeat("x", 200)
	for name, request := range map[string]func(context.Context, objstore.Bucket) error{
		"upload": func(ctx context.Context, b objstore.Bucket) error { return b.Upload(ctx, "x", strings.NewReader(text)) },
		"list":   func(ctx context.Context, b objstore.Bucket) error { _, err := objects(ctx, b, text); return err },
		"get":    func(ctx context.Context, b objstore.Bucket) error { _, _, err := Get(ctx, b, text); return err },
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := progress.Watch(t.Context(), progress.StallTimeout)
			defer cancel()
			b := slowBucket{objstore.NewInMemBucket(), requestTimeout - time.Second}
			require.NoError(t, request(ctx, TimeoutBucket{b}), name)
			b.pause = requestTimeout + time.Second
			require.ErrorIs(t, request(ctx, TimeoutBucket{b}), context.DeadlineExceeded, name)
		})
	}
}
