// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestCommandReference checks that the command reference has a section for every subcommand in the
// binary's help, and that the section mentions each of the subcommand's flags.
func TestCommandReference(t *testing.T) {
	help := func(command string) string {
		args := append(strings.Fields(command), "--help")
		out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), args...).CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	commands := regexp.MustCompile(`(?m)^ +deucalion ([a-z-]+) `).FindAllStringSubmatch(help(""), -1)
	require.NotEmpty(t, commands)
	text, err := os.ReadFile("../../../docs/reference/commands.md")
	require.NoError(t, err)

	nested := regexp.MustCompile(`(?m)^### deucalion (.+)$`)
	flag := regexp.MustCompile(`(?m)^ +--(?:\[no-\])?([a-z-]+)[= ]`)
	for _, m := range commands {
		_, section, found := strings.Cut(string(text), "\n## deucalion "+m[1]+"\n")
		if !assert.True(t, found, "the reference has no section for %q", m[1]) {
			continue
		}
		section, _, _ = strings.Cut(section, "\n## ")
		usage := help(m[1])
		for _, sub := range nested.FindAllStringSubmatch(section, -1) {
			usage += help(sub[1])
		}
		for _, f := range flag.FindAllStringSubmatch(usage, -1) {
			if f[1] != "url" && f[1] != "help-long" { // described once for all commands
				assert.Contains(t, section, "`--"+f[1]+"`", "flag of %q", m[1])
			}
		}
	}
}
