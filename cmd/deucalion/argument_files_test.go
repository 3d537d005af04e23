// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestArgumentFileFromWindows(t *testing.T) {
	t.Chdir(t.TempDir())
	text := "\ufeff--node.id node1 # permanent\r\n  --web.config.file=\"web.yml\" \\\r\n"
	require.NoError(t, os.WriteFile("node.args", []byte(text), 0o644))
	o, _, err := parseFlags([]string{"@node.args"}, io.Discard, io.Discard)
	require.NoError(t, err)
	require.Equal(t, "node1", o.server.Cluster.Node.NodeID)
	require.Equal(t, "web.yml", o.server.Web.ConfigFile)
}

func TestArgumentFileErrorsNameTheLine(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range []struct{ command, line, want string }{
		{"@a.args", "--node.idd=a", "a.args, line 2: unknown long flag '--node.idd'; did you mean --node.id?"},
		{"@a.args", "-node.id=a", "a.args, line 2: unknown short flag"},
		{"@a.args", "node.id=hunter", "a.args, line 2: this is not a flag"},
		{"@a.args", `DEUCALION_FLAGS="--node.id=hunter"`, "a.args, line 2: this is not a flag"},
		{"@a.args", `export DEUCALION_FLAGS+=--node.id=hunter \`, "a.args, line 2: this is not a flag"},
		{"@a.args", "- --node.id=hunter", "a.args, line 2: this is not a flag"},
		{"@a.args", "; hunter", "a.args, line 2: this is not a flag; write flags as --name=value, and start comments with #"},
		{"@a.args", "–node.id=hunter", "the argument contains a typographic dash"},
		{"@a.args", "\u200b--node.id=hunter", "the argument contains an invisible character (U+200B)"},
		{"@a.args", "--node.id", "a.args, line 2: expected argument"},
		{"@a.args", "--query.timeout=soon", "a.args, line 2: --query.timeout: "},
		{"@a.args", "--web.enable-admin-api=true", "a.args, line 2: --web.enable-admin-api takes no value"},
		{"@a.args --node.id=b", "--node.id=a", "it is set in a.args, line 2, and in the command line"},
		{"@a.args --web.enable-lifecycle", "--no-web.enable-lifecycle", "it is set in a.args, line 2, and in the command line"},
		{"@b.args", "", "cannot read the file of arguments b.args: no such file"},
		{"check config @a.args", `--node.id="a`, "a.args, line 2: the quote is not closed"},
		{"check config @a.args", `DEUCALION_FLAGS="--node.id=hunter"`, "a.args, line 2: this is neither a flag nor an existing file"},
		{"check config @a.args", "- --node.id=hunter", "a.args, line 2: this is neither a flag nor an existing file"},
		{"check config @a.args", "–node.id=hunter", "the argument contains a typographic dash"},
		{"peers @a.args", "--ulr=http://me:hunter@host", "a.args, line 2: unknown long flag"},
	} {
		require.NoError(t, os.WriteFile("a.args", []byte("# Flags\n"+c.line+"\n"), 0o644))
		var out strings.Builder
		require.NotZero(t, run(t.Context(), strings.Fields(c.command), &out, &out), c.line)
		require.Contains(t, out.String(), c.want)
		require.NotContains(t, out.String(), "hunter")
	}
}
