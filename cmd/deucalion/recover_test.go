// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// killedNodeDir returns the data directory of a node that was killed after it accepted the given
// number of samples, and before it took a snapshot.
func killedNodeDir(t *testing.T, id string, samples int) (dir string) {
	dir = t.TempDir()
	p := launch(t, dir, "--node.id="+id)
	base := p.ready(t)
	for i := range samples {
		require.Equal(t, http.StatusNoContent, writeAt(t, base, "kept", time.Now().Add(time.Duration(i-samples)*time.Second), float64(i)))
	}
	_, out, _ := recoverWith(t, "yes\n", recoverOptions{dirs: []string{dir}})
	require.Contains(t, out, "stop the node first")
	require.NoError(t, p.cmd.Process.Kill())
	p.exitCode(t)
	return dir
}

func recoverWith(t *testing.T, answer string, r recoverOptions) (ok bool, out, warnings string) {
	var stdout, stderr bytes.Buffer
	err := r.run(t.Context(), strings.NewReader(answer), &stdout, &stderr)
	if err != nil {
		stdout.WriteString(err.Error())
	}
	return err == nil, stdout.String(), stderr.String()
}

func TestRecoverCommand(t *testing.T) {
	var help bytes.Buffer
	require.Zero(t, run(t.Context(), []string{"recover", "--help"}, &help, &help))
	require.Contains(t, help.String(), "--expect-index")
	require.Equal(t, cli.ExitUsage, run(t.Context(), []string{"recover"}, &help, &help))
	require.Equal(t, cli.ExitFailed, run(t.Context(), []string{"recover", "--yes", t.TempDir()}, &help, &help))
	require.Contains(t, help.String(), "is not the data directory of a node")

	less, more := killedNodeDir(t, "n1", 1), killedNodeDir(t, "n2", 5)
	for _, wrong := range []recoverOptions{{dirs: []string{less, more}, yes: true}, {dirs: []string{less}, expectIndex: 1000, yes: true}} {
		ok, out, _ := recoverWith(t, "", wrong)
		require.False(t, ok, out)
		require.Regexp(t, "recover that one: deucalion recover "+more+"|only index .* 1000 is expected", out)
	}
	for _, answer := range []string{"", "n\n", "y"} {
		ok, out, _ := recoverWith(t, answer, recoverOptions{dirs: []string{more, less}})
		require.False(t, ok)
		require.Contains(t, out, "nothing was changed")
		require.Regexp(t, `Node n2 of cluster \w+, in .*\n  last index     \d+ of term \d+, written 20.*\n  newest sample  20.*\n  voters         n2\n\n`, out)
	}
	ok, out, warnings := recoverWith(t, "yes\n", recoverOptions{dirs: []string{more}})
	require.True(t, ok, out)
	require.Contains(t, out, "Node n2 is now a single-node cluster")
	require.Empty(t, warnings)

	base := launch(t, more, "--cluster.peer="+downAddress(t), "--cluster.bootstrap-expect=3", keyFlag(t)).ready(t)
	_, resp, err := get(base + "/api/v1/query?query=count_over_time(kept[1h])")
	require.NoError(t, err)
	require.Contains(t, resp, `"5"]`)
}

func TestRecoverClone(t *testing.T) {
	dir := killedNodeDir(t, "n1", 1)
	replacesOld := func(r recoverOptions, want string) bool {
		t.Helper()
		r.dirs, r.yes = []string{dir}, true
		ok, out, _ := recoverWith(t, "", r)
		require.True(t, ok, out)
		require.Contains(t, out, want)
		ids := regexp.MustCompile(`(?s)of cluster (\w+).*new ID (\w+)`).FindStringSubmatch(out)
		return ids[1] == ids[2]
	}
	mark := func() { require.NoError(t, os.WriteFile(filepath.Join(dir, "cloned"), []byte("evidence"), 0o600)) }
	require.True(t, replacesOld(recoverOptions{}, "pass --clone"))
	require.False(t, replacesOld(recoverOptions{clone: true, cloneSet: true}, "As a clone"))
	mark()
	require.False(t, replacesOld(recoverOptions{}, "pass --no-clone"))
	mark()
	require.True(t, replacesOld(recoverOptions{cloneSet: true}, "takes over"))
	require.Contains(t, describeTakeover(2, false), "TAKES OVER THE BUCKET with 2 blocks")
}
