// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// A user's GOGC is fixed, even if it equals the default.
func TestIsGOGCSet(t *testing.T) {
	for text, set := range map[string]bool{
		"global: {}":                 false,
		"runtime: {log_level: warn}": false,
		"runtime: {gogc: 75}":        true,
		"runtime: {gogc: 200}":       true,
		"runtime: {gogc: -1}":        true,
	} {
		file := filepath.Join(t.TempDir(), "c.yml")
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		c, err := prompatch.ConfigDefaults{LogLevel: "info"}.Load(text, slog.Default())
		require.NoError(t, err)
		require.Equal(t, set || environmentSetsGOGC, isGOGCSet(c.Runtime, file), text)
	}
}
