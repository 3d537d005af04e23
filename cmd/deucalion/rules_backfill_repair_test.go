// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"net/url"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
)

// shellWords splits a command line with a real shell.
func shellWords(t *testing.T, line string) []string {
	out, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' `+line).Output()
	require.NoError(t, err)
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

func TestBackfillRemediesWorkAsPrinted(t *testing.T) {
	base := launch(t, t.TempDir(), "--web.enable-admin-api", "--web.enable-rules-api").ready(t)
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	dir, end := t.TempDir(), time.Now().Truncate(time.Hour).Unix()-2*3600
	writeNodeFiles(t, map[string]string{dir + "/slo.yml": `groups:
- {name: "it's $HOME", interval: 1h, rules: [{record: hours, expr: 'sum_over_time(one[3d]) or vector(0)', labels: {"a.b": "'\"\\ $x\n"}}]}
- {name: input, interval: 1h, rules: [{record: one, expr: vector(1)}]}`})
	execute := func(want int, args ...string) string {
		t.Helper()
		_, stderr, code := runCLI(t, args...)
		require.Equal(t, want, code, stderr)
		return stderr
	}
	fill := func(want int, hours int64, args ...string) string {
		t.Helper()
		return execute(want, append([]string{"rules", "backfill", "--url=" + base, fmt.Sprint("--start=", end-hours*3600), fmt.Sprint("--end=", end)}, args...)...)
	}
	execute(cli.ExitOK, "rules", "sync", "--url="+base, dir)
	require.Contains(t, fill(cli.ExitFailed, 60, "--group=input", "--group=typo"), `no rule group "typo"`)

	refusal := fill(cli.ExitFailed, 60, "--group=it's $HOME")
	_, flags, found := strings.Cut(refusal, "together: ")
	require.True(t, found, refusal)
	groups := shellWords(t, flags)
	trial := fill(cli.ExitOK, 60, groups...)
	require.Contains(t, trial, `warning: rule "hours" depends on results of rule "one"`)
	require.NotContains(t, trial, "differ")

	out := fill(cli.ExitFailed, 140, groups...)
	require.Contains(t, out, `rule "hours" differ from 61 existing samples`)
	require.Contains(t, out, "Error backfilling rules: some existing samples differ")
	commands := regexp.MustCompile(`(?m)^  deucalion (.*)$`).FindAllStringSubmatch(out, -1)
	require.Len(t, commands, 2, out)
	execute(cli.ExitOK, shellWords(t, commands[0][1]+" --yes")...)
	require.NotContains(t, execute(cli.ExitOK, shellWords(t, commands[1][1])...), "warning")

	node, err := url.Parse(base)
	require.NoError(t, err)
	query := url.Values{"query": {"sum_over_time(hours[61h])"}, "time": {fmt.Sprint(end)}}
	sum, err := client.PostForm[struct{ Result model.Vector }](t.Context(), client.Endpoint{URL: node}, "api/v1/query", query)
	require.NoError(t, err)
	require.Len(t, sum.Result, 1)
	require.EqualValues(t, 61*72, sum.Result[0].Value)

	writeNodeFiles(t, map[string]string{dir + "/large.yml": "[" + strings.Repeat("a", 1<<20)})
	require.Contains(t, fill(cli.ExitFailed, 1, dir+"/large.yml"), "large.yml exceeds the limit")
}
