// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

func TestOpen(t *testing.T) {
	t.Setenv("PLACE", "/x")
	for text, want := range map[string]string{
		"type: S3\nconfig: {bucket: b, endpoint: e, access_key: a, secret_key: s}": "",
		"type: filesystem\nconfig: {directory: /x}\nprefix: p":                     "",
		"type: AZURE\nconfig: {storage_account: a, storage_account_key: Zm9v}":     "no container specified",
		"type: FILESYSTEM\nconfig: {directory: $(PLACE)/y}":                        "",
		"type: FILESYSTEM\nconfig: {directory: $(NO_PLACE)}":                       "$(NO_PLACE): environment variable is not set",
		"type: SWIFT":         `unsupported object storage type "SWIFT"`,
		"type: FILESYSTEM":    "missing directory",
		"type: S3\nbucket: b": "line 2: field bucket not found",
		"type: S3\nconfig: {bucket: b, endpoint: e, nope: 1}": "line 2: field nope not found",
	} {
		_, err := Open([]byte(text))
		if want == "" {
			require.NoError(t, err, text)
			continue
		}
		require.ErrorContains(t, err, want, text)
	}
}

// blockDir creates a directory with the files of a block, each containing the given text.
func blockDir(t *testing.T, samples string) string {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "chunks"), 0o755))
	for _, name := range []string{"chunks/000001", "index", "tombstones", "meta.json", "deletion-mark.json"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(samples), 0o600))
	}
	return dir
}

// failingUploads fails the upload of objects whose name ends in at.
type failingUploads struct {
	objstore.Bucket
	at string
}

func (b failingUploads) Upload(ctx context.Context, name string, r io.Reader, o ...objstore.ObjectUploadOption) error {
	if strings.HasSuffix(name, b.at) {
		return errors.New("the network is down")
	}
	return b.Bucket.Upload(ctx, name, r, o...)
}

func TestUpload(t *testing.T) {
	mem := objstore.NewInMemBucket()
	dir := blockDir(t, "some")
	name, err := NameContext(t.Context(), dir, 7)
	require.NoError(t, err)
	same, err := NameContext(t.Context(), blockDir(t, "some"), 7)
	require.NoError(t, err)
	require.Equal(t, name, same, "blocks with the same samples should get the same ULID")
	other, err := NameContext(t.Context(), blockDir(t, "more"), 7)
	require.NoError(t, err)
	require.NotEqual(t, name, other)

	upload := func(b objstore.Bucket) error {
		as, err := Upload(t.Context(), b, dir, Meta{BlockMeta: tsdb.BlockMeta{MaxTime: 7}, Thanos: Thanos{Labels: map[string]string{"a": "b"}}}, 7)
		require.Equal(t, name, as.ULID)
		return err
	}
	for _, at := range []string{"index", "meta.json"} {
		require.ErrorContains(t, upload(failingUploads{mem, at}), "network")
		all, err := List(t.Context(), mem, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		require.Empty(t, all, "a partial upload should not be listed as a block")
	}
	require.NoError(t, mem.Upload(t.Context(), name.String()+"/left", strings.NewReader("x")))
	require.NoError(t, upload(mem))
	require.NoError(t, upload(failingUploads{mem, ""}), "an existing block should not be uploaded again")
	all, err := List(t.Context(), mem, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.Len(t, all, 1)
	sum := Hash{"SHA256", fmt.Sprintf("%x", sha256.Sum256([]byte("some")))}
	require.Equal(t, []File{{"index", 4, sum}, {"chunks/000001", 4, sum}, {Path: "meta.json"}}, all[0].Thanos.Files)
	var objects []string
	for object := range mem.Objects() {
		objects = append(objects, strings.TrimPrefix(object, name.String()+"/"))
	}
	require.ElementsMatch(t, []string{"index", "chunks/000001", "meta.json"}, objects)

	copied := filepath.Join(t.TempDir(), "copy")
	require.NoError(t, Download(t.Context(), mem, name, copied))
	same, err = NameContext(t.Context(), copied, 7)
	require.NoError(t, err)
	require.Equal(t, name, same)

	require.NoError(t, mem.Upload(t.Context(), name.String()+"/deletion-mark.json", strings.NewReader("{}")))
	all, err = List(t.Context(), mem, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.Empty(t, all, "a block marked for deletion should not be listed")
	require.NoError(t, Remove(t.Context(), mem, func(id ulid.ULID) bool { return id == name }))
	require.Empty(t, mem.Objects())
}

// deleteGuard fails the test if any object other than the stray "left" is deleted.
type deleteGuard struct {
	objstore.Bucket
	t *testing.T
}

func (u deleteGuard) Delete(ctx context.Context, name string) error {
	require.True(u.t, strings.HasSuffix(name, "/left"), name)
	return u.Bucket.Delete(ctx, name)
}

// TestUploadRemovesNoFile covers two leaders that upload the same block concurrently. Neither may
// delete the objects that the other has written.
func TestUploadRemovesNoFile(t *testing.T) {
	mem := objstore.NewInMemBucket()
	dir := blockDir(t, "some")
	upload := func(b objstore.Bucket) error {
		_, err := Upload(t.Context(), b, dir, Meta{}, 7)
		return err
	}
	require.Error(t, upload(failingUploads{mem, "meta.json"}))
	name, err := NameContext(t.Context(), dir, 7)
	require.NoError(t, err)
	require.NoError(t, mem.Upload(t.Context(), name.String()+"/left", strings.NewReader("x")))
	require.NoError(t, upload(deleteGuard{mem, t}))
	require.Len(t, mem.Objects(), 3)
}

// TestListLeavesOutBrokenBlocks checks that invalid blocks of other writers do not hide the valid
// ones.
func TestListLeavesOutBrokenBlocks(t *testing.T) {
	b := objstore.NewInMemBucket()
	good := ulid.MustParse("01HZZZZZZZZZZZZZZZZZZZZZZZ")
	for name, text := range map[string]string{
		good.String(): `{"ulid": "` + good.String() + `", "version": 1}`, "01ARZ3NDEKTSV4RRFFQ69G5FAV": "", "01ARZ3NDEKTSV4RRFFQ69G5FAW": "{",
		"01ARZ3NDEKTSV4RRFFQ69G5FAX": `{"ulid": "` + good.String() + `"}`,
	} {
		require.NoError(t, b.Upload(t.Context(), name+"/meta.json", strings.NewReader(text)))
	}
	var log strings.Builder
	all, err := List(t.Context(), b, slog.New(slog.NewTextHandler(&log, nil)))
	require.NoError(t, err)
	require.Len(t, all, 1)
	require.Equal(t, good, all[0].ULID)
	require.Equal(t, 3, strings.Count(log.String(), "Skipping block"))
}

// flaky fails every other download.
type flaky struct {
	objstore.Bucket
	downloads *atomic.Int64
}

func (f flaky) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if f.downloads.Add(1)%2 == 0 {
		return nil, errors.New("slow down")
	}
	return f.Bucket.Get(ctx, name)
}

// TestReadMakesProgress checks that repeated attempts eventually list a large bucket, even though
// some requests fail in every attempt.
func TestReadMakesProgress(t *testing.T) {
	b := flaky{objstore.NewInMemBucket(), &atomic.Int64{}}
	for i := range 200 {
		id := ulid.ULID{15: byte(i)}
		require.NoError(t, b.Upload(t.Context(), id.String()+"/meta.json", strings.NewReader(`{"ulid": "`+id.String()+`", "version": 1}`)))
	}
	known := map[ulid.ULID]*Meta{}
	for range 10 {
		if c, err := Read(t.Context(), b, known, slog.New(slog.DiscardHandler)); err == nil {
			require.Len(t, c.Whole, 200)
			return
		}
	}
	require.Fail(t, "the bucket was not listed after ten attempts")
}
