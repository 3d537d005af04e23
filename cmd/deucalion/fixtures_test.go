// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A node with the flags that docs/how-to/compose.md gives "make cluster" takes that page's
// fixture.
func TestFixturesWithoutDocker(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/how-to/compose.md")
	require.NoError(t, err)
	find := func(pattern string) string {
		match := regexp.MustCompile(pattern).FindSubmatch(page)
		require.NotNil(t, match, pattern)
		return string(match[1])
	}
	flags := strings.Fields(find(`DEUCALION_FLAGS='(.*)' make cluster`))
	url := "--url=" + launch(t, t.TempDir(), append(flags, "--web.enable-admin-api")...).ready(t)
	fixture := filepath.Join(t.TempDir(), "history.prom")
	require.NoError(t, os.WriteFile(fixture, []byte(find(`echo '(.*)' >history.prom`)+"\n"), 0o600))

	_, stderr, code := runCLI(t, "import", fixture, url)
	require.Zero(t, code, stderr)
	stdout, stderr, _ := runCLI(t, append(strings.Fields(find(`node1 deucalion (query .*)`)), url)...)
	require.Regexp(t, `berlin.*\b42\b`, stdout, stderr)
}
