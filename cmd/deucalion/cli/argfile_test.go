// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli_test

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kingpin/v2"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

func expand(t *testing.T, text string) ([]cli.Arg, error) {
	t.Helper()
	app := kingpin.New("test", "")
	for _, name := range []string{"id", "path", "match", "web.page-title"} {
		app.Flag(name, "").String()
	}
	app.Flag("admin", "").Bool()
	require.NoError(t, os.WriteFile("node.args", []byte(text), 0o644))
	return cli.ExpandArgFiles([]string{"@node.args"}, app)
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	t.Chdir(t.TempDir())
	const plain = "--id=a\n--admin\n--path=/my data\n"
	files := []string{
		strings.ReplaceAll(plain, "\n", "\r"),
		"# caf\xe9\n\n  # indented\n\t--id=a \n\ufeff--admin\t\n\u00a0--path=/my data  \n",
		"--id=a # it's the ID\n--admin # --id=b\n--path=/my data\t#x",
		`--id="a"` + "\n'--admin'\n--path='/my data' # x",
		`"--id=a"` + "\n--admin\n" + `"--path=/my data"`,
		"--id a\n--admin\n--path \"/my data\"", "--id = a\n--admin\n--path\t/my data",
		"--id=a \\\n  --admin \\\n \\\n  --path=\"/my data\" \\\n", "--id=a\\\n--admin\\\n--path=/my data \\ # x",
		"--id a --admin --path='/my data'", `--id="a" --admin --path=/my data`,
	}
	files = slices.AppendSeq(files, maps.Values(filetest.AsSaved(plain)))
	for _, file := range files {
		args, err := expand(t, file)
		require.NoError(t, err, "%q", file)
		require.Equal(t, []string{"--id=a", "--admin", "--path=/my data"}, cli.Texts(args), "%q", file)
	}
}

// A line that is valid as it is written means the same as in kingpin's own expansion.
func TestWorkingFilesKeepTheirMeaning(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{`"data"`, "data # old", "data ", `data\`} {
		require.NoError(t, os.Mkdir(name, 0o755))
	}
	for _, file := range []string{
		"--id\na\n--no-admin\nmy file.yml", "--id=", "--id=a#b", "--id=#b", "--path=/caf\xe9", "--path=/Bob's data",
		`--path="data"`, "--path=data # old", "--path=data ", `--path=data\`, "--path\ndata # old", "data # old",
		`--web.page-title="Site" #1 -- it's --new `, "--web.page-title\n 'Site' # 1",
		`--match=up{a="b # c", d='e --admin', f="\" #"}`, `--match=a\\`, `{job="a"}`, "--id=@a", "-h",
	} {
		args, err := expand(t, file)
		require.NoError(t, err, "%q", file)
		want, err := kingpin.ExpandArgsFromFile("node.args")
		require.NoError(t, err)
		require.Equal(t, want, cli.Texts(args))
	}
}

func TestTitleDoesNotSwallowFlags(t *testing.T) {
	t.Chdir(t.TempDir())
	args, err := expand(t, "--web.page-title=My site --admin")
	require.NoError(t, err)
	require.Equal(t, []string{"--web.page-title=My site", "--admin"}, cli.Texts(args))
}

func TestErrorsNameFileLineAndReason(t *testing.T) {
	t.Chdir(t.TempDir())
	for line, reason := range map[string]string{
		`--id="hunter`:          "not closed",
		`--id=hunter"`:          "not opened",
		`--id="hunter"2`:        "after the closing quote",
		"--id=“hunter”":         "typographic quotes",
		`"--id=hunter --admin"`: "several flags",
		"--admin hunter":        "--admin takes no value",
		"-\x00-\x00i\x00d\x00":  "zero byte",
		"@node.args":            "includes itself",
		"@missing.args":         "missing.args: no such file",
		"@hunter@host":          "readable file",
	} {
		_, err := expand(t, "# Flags\r\n"+line+"\r\n")
		require.ErrorContains(t, err, "node.args, line 2: ", line)
		require.ErrorContains(t, err, reason)
		require.NotContains(t, err.Error(), "hunter")
	}
}

func TestIncludedFile(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("common.args", []byte("\n--admin"), 0o644))
	args, err := expand(t, "@common.args # shared\n--id=a")
	require.NoError(t, err)
	require.Equal(t, []cli.Arg{{Text: "--admin", File: "common.args", Line: 2}, {Text: "--id=a", File: "node.args", Line: 2}}, args)
}

func TestFileThatIsNamedTwiceIsReadOnce(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("node.args", []byte("--admin"), 0o644))
	args, err := cli.ExpandArgFiles([]string{"@node.args", "@node.args"}, kingpin.New("test", ""))
	require.NoError(t, err)
	require.Equal(t, []string{"--admin"}, cli.Texts(args))
}
