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
	env := Env{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}
	kept := map[string]bool{
		"objstore-cache/block-1": false, "imports/a.upload": false, "adopting": false,
		"objstore-cache/headers": true, "imports/a": true,
	}
	for dir := range kept {
		require.NoError(t, os.MkdirAll(filepath.Join(env.Dir, dir, "chunks"), 0o755))
	}
	removeScratch(env)
	for dir, want := range kept {
		_, err := os.Stat(filepath.Join(env.Dir, dir))
		require.Equal(t, want, err == nil, dir)
	}
}
