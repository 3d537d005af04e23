// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckFileSystem(t *testing.T) {
	var log bytes.Buffer
	env := environment{dir: t.TempDir(), logger: slog.New(slog.NewTextHandler(&log, nil))}
	for _, err := range []error{nil, syscall.ENOSPC, syscall.EDQUOT} {
		require.NoError(t, checkFileSystem(env, "EXT4_SUPER_MAGIC", err))
	}
	require.Empty(t, log.String())

	require.NoError(t, checkFileSystem(env, "NFS_SUPER_MAGIC", nil))
	require.Contains(t, log.String(), "is on NFS")

	for _, err := range []error{syscall.EPERM, syscall.ENOTSUP, syscall.ENOSYS} {
		require.ErrorContains(t, checkFileSystem(env, "", err), "hard links")
	}
	require.NoError(t, os.Mkdir(filepath.Join(env.dir, "raft"), 0o755))
	require.NoError(t, checkFileSystem(env, "", syscall.EPERM), "a node with data must start")
	require.Contains(t, log.String(), "hard links")
}
