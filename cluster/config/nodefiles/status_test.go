// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package nodefiles

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
)

func TestStatusFollowsTheFiles(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	install := func(g Generation, args string) {
		write(ArgsFile, args)
		write("web.yml", "users")
		write(ManifestFile, string(Manifest{g, map[string]string{ArgsFile: Checksum([]byte(args)), "web.yml": Checksum([]byte("users"))}}.Encode()))
	}
	require.Nil(t, NewReporter(dir))
	write(ArgsFile, "--a=1\n")
	r := NewReporter(dir)
	require.Equal(t, Status{}, r.Status())

	install("1-a", "\ufeff# New peers need no restart.\r\n--a=1\r\n--cluster.peer=n4:9190\r\n--cluster.bootstrap-expect=4")
	require.Equal(t, Status{Generation: "1-a"}, r.Status())
	install("2-b", "--a=2\n")
	require.Equal(t, Status{Generation: "2-b", RestartPending: true}, r.Status())
	require.Equal(t, Status{Generation: "2-b"}, NewReporter(dir).Status())

	write("web.yml", "other users")
	require.Equal(t, []string{"web.yml"}, r.Status().Edited)
	require.NoError(t, testutil.CollectAndCompare(r, strings.NewReader(
		"# HELP deucalion_files_edited Number of this node's files that differ from their generation.\n"+
			"# TYPE deucalion_files_edited gauge\ndeucalion_files_edited 1\n"), "deucalion_files_edited"))
	write(ManifestFile, `{"generation": "2-b", "fil`)
	require.Equal(t, []string{ManifestFile}, r.Status().Edited)
}

func TestWarnings(t *testing.T) {
	same := Status{Generation: "2-b"}
	require.Empty(t, Warnings(map[string]Status{"a": same, "b": same}))
	require.Empty(t, Warnings(map[string]Status{"a": {}, "b": {}}))
	for want, odd := range map[string]Status{
		"(a: 2-b, b: 2-c)":          {Generation: "2-c"},
		"(a: 2-b, b: none)":         {},
		"node b were changed":       {Generation: "2-b", Edited: []string{"web.yml"}},
		"a restart is pending on b": {Generation: "2-b", RestartPending: true},
	} {
		warnings := Warnings(map[string]Status{"a": same, "b": odd})
		require.Len(t, warnings, 1)
		require.Contains(t, warnings[0], want)
	}
}

func TestManifestNamesStayInTheDirectory(t *testing.T) {
	for _, name := range []string{"../passwd", "/etc/passwd", "a\nb"} {
		_, err := ParseManifest(Manifest{"1-a", map[string]string{name: ""}}.Encode())
		require.ErrorContains(t, err, "invalid file name")
	}
}
