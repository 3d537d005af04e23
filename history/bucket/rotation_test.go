// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

// limitedBucket is a client whose credentials are "valid", "read-only" or "denied", or whose bucket is
// "down".
type limitedBucket struct {
	objstore.Bucket
	access string
}

func (b limitedBucket) Iter(ctx context.Context, _ string, _ func(string) error, _ ...objstore.IterOption) error {
	switch b.access {
	case "down":
		<-ctx.Done()
		return ctx.Err()
	case "denied":
		return errors.New("access denied")
	}
	return nil
}

func (b limitedBucket) Upload(ctx context.Context, name string, r io.Reader, _ ...objstore.ObjectUploadOption) error {
	if b.access != "valid" {
		return errors.New("access denied")
	}
	return b.Bucket.Upload(ctx, name, r)
}

func TestRotation(t *testing.T) {
	const inline, elsewhere = "{type: S3, config: {access_key: k}}", "{type: S3, config: {bucket: b}}"
	for _, c := range []struct {
		previous, next, text string
		changed, accepted    bool
		wantErr              string
	}{
		{"valid", "valid", inline, true, true, ""},
		{"denied", "valid", inline, true, true, ""},
		{"read-only", "read-only", inline, true, true, ""},
		{"valid", "denied", inline, true, false, "cannot list the bucket: access denied"},
		{"denied", "denied", inline, true, false, "cannot list the bucket: access denied"},
		{"valid", "read-only", inline, true, false, "cannot write"},
		{"down", "down", inline, true, false, "no successful response"},
		{"down", "down", inline, false, true, ""},
		{"down", "down", elsewhere, false, false, ""},
		{"denied", "denied", elsewhere, false, false, ""},
		{"denied", "valid", elsewhere, false, true, ""},
		{"valid", "denied", elsewhere, false, false, "provider's files"},
	} {
		synctest.Test(t, func(t *testing.T) {
			objects, start := objstore.NewInMemBucket(), time.Now()
			x := rotation{limitedBucket{objects, c.previous}, limitedBucket{objects, c.next}, []byte(c.text), c.changed}
			accepted, err := x.test(t.Context(), slog.New(slog.DiscardHandler))
			if c.wantErr == "" {
				require.NoError(t, err, c)
			} else {
				require.ErrorContains(t, err, c.wantErr, c)
			}
			require.Equal(t, c.accepted, accepted, c)
			require.Empty(t, objects.Objects(), c)
			require.LessOrEqual(t, time.Since(start), rotationTimeout, c)
		})
	}
}
