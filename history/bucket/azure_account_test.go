// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"path"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket/provider"
)

// hierarchical is an Azure account with a hierarchical namespace. It lists a directory before its
// files, and deletes it only if it is empty.
type hierarchical struct{ *objstore.InMemBucket }

func (hierarchical) Provider() objstore.ObjProvider { return objstore.AZURE }

func (h hierarchical) Upload(ctx context.Context, name string, r io.Reader, o ...objstore.ObjectUploadOption) (err error) {
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		err = errors.Join(err, h.InMemBucket.Upload(ctx, dir, strings.NewReader("")))
	}
	return errors.Join(err, h.InMemBucket.Upload(ctx, name, r, o...))
}

func (h hierarchical) Delete(ctx context.Context, name string) error {
	for other := range h.Objects() {
		if strings.HasPrefix(other, name+"/") {
			return errors.New("DirectoryIsNotEmpty")
		}
	}
	return h.InMemBucket.Delete(ctx, name)
}

func TestHierarchicalNamespace(t *testing.T) {
	ctx, account, dir := t.Context(), hierarchical{objstore.NewInMemBucket()}, blockDir(t, "some")
	b := objstore.NewPrefixedBucket(provider.Uniform(account), "eu")
	m, err := Upload(ctx, b, dir, Meta{}, 7)
	require.NoError(t, err)
	id := m.ULID.String()
	require.NoError(t, b.Upload(ctx, id+"/left/over", strings.NewReader("x")))
	_, err = Upload(ctx, b, dir, Meta{}, 7)
	require.NoError(t, err)
	require.NotContains(t, account.Objects(), "eu/"+id+"/left")

	require.NoError(t, WriteMark(ctx, b, DeletionMark{ID: m.ULID}))
	require.NoError(t, Delete(ctx, b, m.ULID, true))
	left, err := objects(ctx, b, id)
	require.NoError(t, err)
	require.Equal(t, []string{path.Join(id, deletionMark)}, left)

	_, err = Upload(ctx, b, dir, Meta{}, 8)
	require.NoError(t, err)
	require.NoError(t, Remove(ctx, b, func(ulid.ULID) bool { return true }))
	require.Len(t, account.Objects(), 1, "only the directory of the prefix stays")
	require.NoError(t, Delete(ctx, b, m.ULID, false))
}

// failingBlock fails the downloads from one block.
type failingBlock struct {
	objstore.Bucket
	id  ulid.ULID
	err error
}

func (f failingBlock) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if strings.HasPrefix(name, f.id.String()) {
		return nil, f.err
	}
	return f.Bucket.Get(ctx, name)
}

func TestReadSkipsArchivedBlock(t *testing.T) {
	mem := objstore.NewInMemBucket()
	_, err := Upload(t.Context(), mem, blockDir(t, "some"), Meta{}, 7)
	require.NoError(t, err)
	m, err := Upload(t.Context(), mem, blockDir(t, "other"), Meta{}, 8)
	require.NoError(t, err)
	read := func(failure string) (*Contents, error) {
		b := provider.Uniform(failingBlock{mem, m.ULID, errors.New(failure)})
		return Read(t.Context(), b, map[ulid.ULID]*Meta{}, slog.New(slog.DiscardHandler))
	}
	c, err := read("ERROR CODE: BlobArchived")
	require.NoError(t, err)
	require.Len(t, c.Whole, 1)
	require.ErrorContains(t, c.Unreadable[m.ULID], "BlobArchived")
	_, err = read("ERROR CODE: ServerBusy")
	require.Error(t, err, "a temporary failure must not make a restore incomplete")
}
