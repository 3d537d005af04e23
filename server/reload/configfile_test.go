// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// The hash depends on the content and the base names of the files, but not on their directory.
func TestConfigHash(t *testing.T) {
	write := func(files map[string]string) string {
		dir := t.TempDir()
		for name, content := range files {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		}
		h, err := hashFiles(filepath.Join(dir, "c.yml"), []string{filepath.Join(dir, "*.rules")}, labels.EmptyLabels())
		require.NoError(t, err)
		return h
	}
	base := write(map[string]string{"c.yml": "a", "x.rules": "b", "y.rules": "c"})
	require.Len(t, base, 16)
	require.Equal(t, base, write(map[string]string{"c.yml": "a", "x.rules": "b", "y.rules": "c"}), "in another directory")
	for name, files := range map[string]map[string]string{
		"file":    {"c.yml": "A", "x.rules": "b", "y.rules": "c"},
		"rules":   {"c.yml": "a", "x.rules": "b", "y.rules": "C"},
		"missing": {"c.yml": "a", "x.rules": "b"},
		"renamed": {"c.yml": "a", "x.rules": "b", "z.rules": "c"},
		"moved":   {"c.yml": "a", "x.rules": "bc", "y.rules": ""},
	} {
		require.NotEqual(t, base, write(files), name)
	}

	hash := func(pod string) string {
		t.Setenv("POD", pod)
		h := newReloadHarness(t, map[string]string{"c.yml": "global: {external_labels: {replica: '${POD}'}}"})
		return h.Config().Hash
	}
	require.Equal(t, hash("a"), hash("a"))
	require.NotEqual(t, hash("a"), hash("b"), "the hash covers expanded environment variables")
}
