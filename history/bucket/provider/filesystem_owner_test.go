// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBackupFolderIsPrivate(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o022))
	dir := t.TempDir()
	upload := func(name string) fs.FileMode {
		require.NoError(t, openDir(t, dir).Upload(t.Context(), name, strings.NewReader("x")))
		folder, _, _ := strings.Cut(name, "/")
		info, err := os.Stat(filepath.Join(dir, folder))
		require.NoError(t, err)
		return info.Mode().Perm()
	}
	require.EqualValues(t, 0o750, upload("backup/"+block+"/index"))
	require.EqualValues(t, 0o755, upload(block+"/index"))
	require.NoError(t, os.Chmod(filepath.Join(dir, "backup"), 0o755))
	require.EqualValues(t, 0o755, upload("backup/x.json"), "the operator's choice stays")
}

// Without root, this only checks that the files belong to the user who runs the test.
func TestUploadTakesOwnerOfDirectory(t *testing.T) {
	dir, uid, gid := t.TempDir(), os.Geteuid(), os.Getegid()
	if uid == 0 {
		uid, gid = 956, 957
	}
	require.NoError(t, os.Chown(dir, uid, gid))
	b, err := NewFilesystem(dir, "eu/one")
	require.NoError(t, err)
	require.NoError(t, b.Upload(t.Context(), "backup/"+block+"/chunks/000001", strings.NewReader("x")))
	require.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		require.NoError(t, err)
		info, err := os.Lstat(path)
		require.NoError(t, err)
		owner, group := ownerOf(info)
		require.Equal(t, []int{uid, gid}, []int{owner, group}, path)
		return nil
	}))
}
