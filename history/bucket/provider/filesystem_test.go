// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

const block = "01ARZ3NDEKTSV4RRFFQ69G5FAV"

func openDir(t *testing.T, dir string) objstore.Bucket {
	t.Helper()
	b, err := NewFilesystem(dir, "")
	require.NoError(t, err)
	return Uniform(b)
}

func put(t *testing.T, b objstore.Bucket, name, text string) {
	t.Helper()
	require.NoError(t, b.Upload(t.Context(), name, strings.NewReader(text)))
}

func get(t *testing.T, b objstore.Bucket, name string) string {
	t.Helper()
	r, err := b.Get(t.Context(), name)
	require.NoError(t, err)
	defer r.Close()
	text, err := io.ReadAll(r)
	require.NoError(t, err)
	return string(text)
}

func names(b objstore.Bucket, dir string, options ...objstore.IterOption) (all []string, err error) {
	err = b.Iter(context.Background(), dir, func(name string) error {
		all = append(all, name)
		return nil
	}, options...)
	return all, err
}

func TestFilesystemAcceptance(t *testing.T) {
	objstore.AcceptanceTest(t, openDir(t, filepath.Join(t.TempDir(), "not", "yet")))
}

func TestFailedUploadKeepsTheOldObject(t *testing.T) {
	dir := t.TempDir()
	b := openDir(t, dir)
	put(t, b, "a", "old")
	err := b.Upload(t.Context(), "a", io.MultiReader(strings.NewReader("ne"), iotest.ErrReader(io.ErrClosedPipe)))
	require.ErrorIs(t, err, io.ErrClosedPipe)
	require.Equal(t, "old", get(t, b, "a"))
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, entries, 1, "the temporary file is removed")
}

func TestLeftoverTemporaryFiles(t *testing.T) {
	dir := t.TempDir()
	b := openDir(t, dir)
	leave := func(name string, age time.Duration) string {
		file := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o777))
		require.NoError(t, os.WriteFile(file, []byte("half"), 0o666))
		require.NoError(t, os.Chtimes(file, time.Time{}, time.Now().Add(-age)))
		return file
	}
	leave(block+"/deletion-mark.json.swap", 0)
	leave(block+"/chunks/000001.0123456789abcdef.swap", 2*abandonedAfter)
	abandoned := leave(block+"/index.0123456789abcdef.swap", 2*abandonedAfter)
	foreign := leave("linux.swap", 2*abandonedAfter)
	all, err := names(b, "")
	require.NoError(t, err)
	require.Empty(t, all)

	objects := []string{block + "/deletion-mark.json", block + "/index"}
	for _, name := range objects {
		put(t, b, name, "whole")
	}
	require.NoFileExists(t, abandoned)
	all, err = names(b, "", objstore.WithRecursiveIter())
	require.NoError(t, err)
	require.Equal(t, objects, all)

	for _, name := range objects {
		require.NoError(t, b.Delete(t.Context(), name))
	}
	require.NoDirExists(t, filepath.Join(dir, block))
	require.FileExists(t, foreign)
}

func TestUnreadableDirectories(t *testing.T) {
	dir := t.TempDir()
	b := openDir(t, dir)
	put(t, b, block+"/chunks/000001", "x")
	lost := filepath.Join(dir, "lost+found")
	require.NoError(t, os.Mkdir(lost, 0o700))
	without := func(secret, from string, options ...objstore.IterOption) (all []string, err error) {
		filetest.AsUnprivilegedUser(t, dir, secret, func() { all, err = names(b, from, options...) })
		return all, err
	}

	all, err := without(lost, "")
	require.NoError(t, err)
	require.Equal(t, []string{block + "/", "lost+found/"}, all)
	all, err = without(lost, "", objstore.WithRecursiveIter())
	require.NoError(t, err)
	require.Equal(t, []string{block + "/chunks/000001"}, all)

	chunks := filepath.Join(dir, block, "chunks")
	all, err = without(chunks, "")
	require.NoError(t, err, "one unreadable block does not hide the others")
	require.Equal(t, []string{block + "/"}, all)
	for _, c := range []struct{ secret, from string }{{chunks, ""}, {chunks, block}, {lost, "lost+found"}, {dir, ""}} {
		_, err = without(c.secret, c.from, objstore.WithRecursiveIter())
		require.ErrorIs(t, err, fs.ErrPermission, c)
	}
}

func TestUnusableBucketDoesNotLookEmpty(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "file"), nil, 0o666))
	require.NoError(t, os.Symlink(filepath.Join(dir, "unmounted"), filepath.Join(dir, "link")))
	for root, want := range map[string]string{
		"file": "not a directory", "file/below": "not a directory",
		"link": "check that the volume is mounted", "link/below": "check that the volume is mounted",
	} {
		b := openDir(t, filepath.Join(dir, root))
		_, listed := names(b, "")
		_, listedBlock := names(b, block)
		_, got := b.Get(t.Context(), "a")
		_, exists := b.Exists(t.Context(), "a")
		for _, err := range []error{listed, listedBlock, got, exists, b.Delete(t.Context(), "a"), b.Upload(t.Context(), "a", strings.NewReader(""))} {
			require.ErrorContains(t, err, want)
			require.False(t, b.IsObjNotFoundErr(err), "%s: %v", root, err)
		}
	}
}

func TestDeleteRemovesOnlyTheObject(t *testing.T) {
	dir, elsewhere := t.TempDir(), t.TempDir()
	b := openDir(t, dir)
	put(t, b, "a/b", "x")
	require.NoError(t, b.Delete(t.Context(), "a"))
	require.NoError(t, b.Delete(t.Context(), "a/missing"))
	for _, name := range []string{"", "..", "../" + filepath.Base(elsewhere)} {
		require.ErrorContains(t, b.Delete(t.Context(), name), "invalid object name")
	}
	require.Equal(t, "x", get(t, b, "a/b"))

	require.NoError(t, os.Symlink(elsewhere, filepath.Join(dir, "link")))
	put(t, b, "link/c", "x")
	require.NoError(t, b.Delete(t.Context(), "link/c"))
	require.DirExists(t, filepath.Join(dir, "link")+"/")
}

// A Delete removes empty directories while uploads create them.
func TestConcurrentUploadsAndDeletes(t *testing.T) {
	b := openDir(t, t.TempDir())
	var workers errgroup.Group
	for i := range 3 {
		workers.Go(func() (err error) {
			name := fmt.Sprintf("a/b/%d", i%2)
			for range 10 {
				err = errors.Join(err, b.Upload(t.Context(), name, strings.NewReader("x")), b.Delete(t.Context(), name))
			}
			return err
		})
	}
	require.NoError(t, workers.Wait())
}
