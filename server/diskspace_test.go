// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRemoveScratch(t *testing.T) {
	env := environment{dir: t.TempDir(), logger: slog.New(slog.DiscardHandler)}
	kept := map[string]bool{
		"objstore-cache/block-1": false, "imports/a.upload": false, "adopting": false,
		"objstore-cache/headers": true, "imports/a": true,
	}
	for dir := range kept {
		require.NoError(t, os.MkdirAll(filepath.Join(env.dir, dir, "chunks"), 0o755))
	}
	removeScratch(env)
	for dir, want := range kept {
		_, err := os.Stat(filepath.Join(env.dir, dir))
		require.Equal(t, want, err == nil, dir)
	}
}
