// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// The replacement cluster takes a backup of its own before the lost cluster is restored into it.
func TestRestoreAfterTotalLoss(t *testing.T) {
	dir := t.TempDir()
	execute := func(code int, args ...string) string {
		t.Helper()
		var out bytes.Buffer
		require.Equal(t, code, run(t.Context(), args, &out, &out), "%s", &out)
		return out.String()
	}
	lost, replacement := launch(t, t.TempDir(), "--web.enable-admin-api"), launch(t, t.TempDir(), "--web.enable-admin-api")
	write(t, lost.ready(t), "kept", 42)
	made := regexp.MustCompile(`backup (\S+) of cluster (\S+)`).FindStringSubmatch(execute(cli.ExitOK, "backup", "--to="+dir, "--url="+lost.ready(t)))
	name, id, url := made[1], made[2], "--url="+replacement.ready(t)
	execute(cli.ExitOK, "backup", "--to="+dir, "--keep=1", url)

	require.Regexp(t, `(?m)^`+name+` +`+id+` +\{\} .* 1 +\d{3} B$`, execute(cli.ExitOK, "backup", "list", "--from="+dir))
	require.Contains(t, execute(cli.ExitOK, "backup", "verify", "--from="+dir), "backup "+name+" is good")
	require.Contains(t, execute(cli.ExitFailed, "restore", "--from="+dir, url), name)
	out := execute(cli.ExitOK, "restore", "--from="+dir, "--cluster-id="+id, url)
	require.Contains(t, out, "restoring backup "+name)
	require.Contains(t, execute(cli.ExitOK, "restore", "--from="+dir, "--cluster-id="+id, url), "blocks compared and not imported: 1;")
	_, text, err := get(replacement.ready(t) + "/api/v1/query?query=kept")
	require.NoError(t, err)
	require.Contains(t, text, `"42"`)

	execute(cli.ExitOK, "backup", "delete", "--from="+dir, "--backup="+name)
	require.NotContains(t, execute(cli.ExitOK, "backup", "list", "--from="+dir), name)
}
