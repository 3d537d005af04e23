// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOtherUsersCannotReadTheRaftState(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		existing []string
		mode     fs.FileMode // Of the existing directories.
		want     fs.FileMode // Of the data directory, if it exists.
	}{
		"missing":            {},
		"empty":              {[]string{"."}, 0o755, 0o750},
		"volume for a group": {[]string{".", "lost+found"}, fs.ModeSetgid | 0o775, fs.ModeSetgid | 0o770},
		"shared":             {[]string{"."}, fs.ModeSticky | 0o777, fs.ModeSticky | 0o777},
		"used":               {[]string{".", "raft", "snapshots-raft"}, 0o755, 0o755},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			for _, existing := range c.existing {
				require.NoError(t, os.Mkdir(filepath.Join(dir, existing), 0o700))
				require.NoError(t, os.Chmod(filepath.Join(dir, existing), c.mode))
			}
			launch(t, dir).ready(t)

			modeOf := func(name string) fs.FileMode {
				info, err := os.Stat(filepath.Join(dir, name))
				require.NoError(t, err)
				return info.Mode() &^ fs.ModeDir
			}
			private := []string{"raft", "snapshots-raft"}
			if c.existing == nil {
				private = append(private, ".")
			} else {
				require.Equal(t, c.want, modeOf("."))
			}
			for _, name := range private {
				require.Zero(t, modeOf(name)&0o007, name)
			}
		})
	}
}
