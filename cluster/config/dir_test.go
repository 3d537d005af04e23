// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func succeed() error { return nil }

func entries(t *testing.T, d Dir) int {
	all, err := os.ReadDir(string(d))
	require.NoError(t, err)
	return len(all)
}

func TestSwitch(t *testing.T) {
	d := DirIn(t.TempDir())
	first := texts{
		MainFile:    "scrape_configs: [{job_name: a, bearer_token_file: key/token, file_sd_configs: [{files: [none/*.yml]}]}]",
		"key/token": "t",
	}.bundle()
	rejected := errors.New("rejected")
	require.ErrorIs(t, d.Switch(1, first, func() error { return rejected }), rejected)
	require.Zero(t, d.Version())

	require.NoError(t, d.Switch(1, first, succeed))
	require.True(t, d.Holds(1, first))
	require.DirExists(t, filepath.Join(d.Current(), "none"))
	for path, perm := range map[string]fs.FileMode{string(d): 0o700, filepath.Join(d.Current(), "key/token"): 0o600} {
		info, err := os.Stat(path)
		require.NoError(t, err)
		require.Equal(t, perm, info.Mode().Perm())
	}

	err := d.Switch(2, numbered(2), func() error {
		require.True(t, d.Holds(2, numbered(2)))
		return rejected
	})
	require.ErrorIs(t, err, rejected)
	require.True(t, d.Holds(1, first), "a restart must find the version that works")
	require.NoError(t, d.Prune())
	require.Equal(t, 2, entries(t, d))

	require.NoError(t, os.WriteFile(filepath.Join(d.Current(), "key/token"), []byte("edited"), 0o600))
	require.False(t, d.Holds(1, first))
}

func TestSwitchAfterCrash(t *testing.T) {
	d := DirIn(t.TempDir())
	require.NoError(t, d.Switch(1, numbered(1), succeed))
	partial, err := d.unpack("2-", numbered(2))
	require.NoError(t, err)
	require.NoError(t, os.Truncate(filepath.Join(string(d), partial, MainFile), 1))
	require.NoError(t, os.Symlink(partial, d.Current()+".tmp"))
	require.True(t, d.Holds(1, numbered(1)))

	require.NoError(t, d.Switch(2, numbered(2), succeed))
	require.NoError(t, d.Prune())
	require.True(t, d.Holds(2, numbered(2)))
	require.Equal(t, 2, entries(t, d))
}

func TestReturnToFiles(t *testing.T) {
	d := DirIn(t.TempDir())
	pushed := texts{MainFile: "rule_files: [a.yml]", "a.yml": "groups: []"}
	own := func(files texts) string { return filepath.Join(files.dir(t), "own.yml") }
	require.NoError(t, d.CheckReplacement("missing.yml"), "the node has never run a bundle")
	require.NoError(t, d.Switch(1, pushed.bundle(), succeed))

	require.ErrorIs(t, d.CheckReplacement("missing.yml"), fs.ErrNotExist)
	require.ErrorContains(t, d.CheckReplacement(own(texts{"own.yml": pushed[MainFile]})), "a.yml: no such file")
	require.ErrorContains(t, d.CheckReplacement(own(texts{"own.yml": "", "a.yml": pushed["a.yml"]})), "own.yml has other content")

	inPlace := filepath.Join(d.Current(), MainFile)
	require.NoError(t, d.CheckReplacement(inPlace))
	require.NoError(t, d.Retire(inPlace))
	require.FileExists(t, inPlace)

	copied := own(texts{"own.yml": pushed[MainFile], "a.yml": pushed["a.yml"]})
	require.NoError(t, d.CheckReplacement(copied))
	require.NoError(t, d.Retire(copied))
	require.NoDirExists(t, string(d))
}

func TestDirOverride(t *testing.T) {
	d, files := DirIn(t.TempDir()), Bundle{MainFile: []byte("{}")}
	load := func() error { return nil }
	require.NoError(t, d.Switch(3, files, load))
	require.Error(t, d.Override(3, files, func() error { return os.ErrInvalid }))
	require.False(t, d.IsOverride())

	require.NoError(t, d.Override(3, files, load))
	require.True(t, d.IsOverride())
	require.EqualValues(t, 3, d.Version())
	require.False(t, d.Holds(3, files), "a push of the same files must remove the mark")
	require.NoError(t, d.Switch(3, files, load))
	require.False(t, d.IsOverride())
}
