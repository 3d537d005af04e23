// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

// garbling corrupts the uploads of objects whose name ends in at.
type garbling struct {
	objstore.Bucket
	at string
}

func (g garbling) Upload(ctx context.Context, name string, r io.Reader, o ...objstore.ObjectUploadOption) error {
	if strings.HasSuffix(name, g.at) {
		r = strings.NewReader("soma")
	}
	return g.Bucket.Upload(ctx, name, r, o...)
}

func TestUploadVerifiesAndRepairs(t *testing.T) {
	for _, object := range []string{"index", "chunks/000001", "meta.json"} {
		mem, dir := objstore.NewInMemBucket(), blockDir(t, "some")
		_, err := Upload(t.Context(), garbling{mem, object}, dir, Meta{}, 7)
		require.ErrorIs(t, err, ErrCorrupt)
		require.ErrorContains(t, err, object)
		all, err := List(t.Context(), mem, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		require.Empty(t, all)

		m, err := Upload(t.Context(), mem, dir, Meta{}, 7)
		require.NoError(t, err)
		require.NoError(t, Verify(t.Context(), mem, m))

		index := m.ULID.String() + "/index"
		require.NoError(t, mem.Upload(t.Context(), index, strings.NewReader("same")))
		require.NoError(t, Check(t.Context(), mem, m), "the size is right")
		require.ErrorIs(t, Verify(t.Context(), mem, m), ErrCorrupt)
		require.NoError(t, mem.Delete(t.Context(), index))
		require.ErrorIs(t, Check(t.Context(), mem, m), ErrCorrupt)
	}
}

// undeletable fails the deletion of objects whose name ends in at.
type undeletable struct {
	objstore.Bucket
	at string
}

func (u undeletable) Delete(ctx context.Context, name string) error {
	if strings.HasSuffix(name, u.at) {
		return errors.New("access denied")
	}
	return u.Bucket.Delete(ctx, name)
}

// An interrupted deletion leaves either the whole block or a marked remainder without meta.json.
func TestDeleteStopsAtFirstError(t *testing.T) {
	mem := objstore.NewInMemBucket()
	m, err := Upload(t.Context(), mem, blockDir(t, "some"), Meta{}, 7)
	require.NoError(t, err)
	require.NoError(t, WriteMark(t.Context(), mem, DeletionMark{ID: m.ULID, DeletionTime: 1}))
	require.Error(t, Delete(t.Context(), undeletable{mem, "meta.json"}, m.ULID, false))
	require.Len(t, mem.Objects(), 4)
	require.Error(t, Delete(t.Context(), undeletable{mem, "index"}, m.ULID, false))
	require.NotContains(t, mem.Objects(), m.ULID.String()+"/meta.json")
	require.Contains(t, mem.Objects(), m.ULID.String()+"/deletion-mark.json")
}

func TestSourcesOfAnOldBlockAreDistrusted(t *testing.T) {
	sidecar, replacement := &Meta{}, &Meta{}
	sidecar.SetID(ulid.ULID{1})
	replacement.SetID(ulid.ULID{2}, sidecar)
	replacement.Thanos.Source, replacement.Thanos.Extensions.Origin = source, &Origin{}
	require.Equal(t, []ulid.ULID{replacement.ULID}, replacement.Sources())
	replacement.Origin().Version = OriginVersion
	require.Contains(t, replacement.Sources(), sidecar.ULID)
}
