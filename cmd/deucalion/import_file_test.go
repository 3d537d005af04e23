// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCutExportsAreNotImported(t *testing.T) {
	base := launch(t, t.TempDir(), "--web.enable-admin-api").ready(t)
	at := "--url=" + base
	now := time.Now().UnixMilli()
	mustRun(t, "import", fileWith(t, fmt.Sprintf("a 1 %d\nb 2 %[1]d\nc 3 %[1]d\n", now)), at)
	const all = `{__name__=~"a|b|c"}`
	res, err := http.Get(base + "/api/v1/export?match[]=" + all)
	require.NoError(t, err)
	defer res.Body.Close()
	fromAPI, err := io.ReadAll(res.Body)
	require.NoError(t, err)
	fromCommand := mustRun(t, "export", "--match="+all, at)

	// Even a node that does not mark its lines cannot make a failed export look complete.
	unmarked := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"metric":{"__name__":"a"},"values":[1],"timestamps":[%d]}`+"\n"+`{"error":"canceled"}`+"\n", now)
	}))
	defer unmarked.Close()
	failed, _, code := runCLI(t, "export", "--match=a", "--url="+unmarked.URL)
	require.Equal(t, 1, code)

	cut := []string{failed, failed + fromCommand}
	for _, whole := range []string{string(fromAPI), fromCommand} {
		require.Contains(t, mustRun(t, "import", fileWith(t, whole), at), "3 samples")
		lines := strings.SplitAfter(whole, "\n")
		cut = append(cut, lines[0], lines[0]+lines[1])
	}
	for _, text := range cut {
		_, stderr, code := runCLI(t, "import", fileWith(t, text), "--accept-gaps", at)
		require.Equal(t, 1, code, text)
		require.Contains(t, stderr, "is cut off")
	}

	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	fmt.Fprint(z, fromCommand)
	require.NoError(t, z.Close())
	for _, size := range []int{2, 10, zipped.Len() / 2, zipped.Len() - 8, zipped.Len() - 1} {
		_, stderr, code := runCLI(t, "import", fileWith(t, zipped.String()[:size]), at)
		require.Equal(t, 1, code, size)
		require.Contains(t, stderr, "the compressed file is truncated", size)
	}
}

func TestImportNamesAllDefectsAtOnce(t *testing.T) {
	at := "--url=" + launch(t, t.TempDir(), "--web.enable-admin-api").ready(t)
	now := time.Now().UnixMilli()
	invalid := fmt.Sprintf("a{path=\"caf\xe9\"} 1 %d\n", now)
	file := fileWith(t, invalid+fmt.Sprintf("a 1 %d\na 2 %[1]d\n", now))
	defects := []string{`1 series have a label that is not UTF-8, such as a{path="caf\xe9"} in line 1`, "1 samples conflict"}

	_, stderr, code := runCLI(t, "import", file, at)
	require.Equal(t, 1, code)
	for _, want := range append(defects, "--accept-gaps") {
		require.Contains(t, stderr, want)
	}
	require.Empty(t, mustRun(t, "export", "--match=a", at))

	_, stderr, code = runCLI(t, "import", file, "--accept-gaps", at)
	require.Zero(t, code, stderr)
	for _, want := range defects {
		require.Contains(t, stderr, want)
	}
	require.Equal(t, "SERIES  VALUE\na       1\n", mustRun(t, "query", "a", at))

	_, stderr, code = runCLI(t, "import", fileWith(t, invalid), "--accept-gaps", at)
	require.Equal(t, 1, code)
	require.Contains(t, stderr, "all samples are defective")
}

func TestAnExportOf1970NeedsConfirmation(t *testing.T) {
	at := "--url=" + launch(t, t.TempDir(), "--web.enable-admin-api", "--storage.tsdb.retention.time=100y").ready(t)
	const line = `{"metric":{"__name__":"a"},"values":[1,2],"timestamps":[0,1700000000]}` + "\n"
	_, stderr, code := runCLI(t, "import", fileWith(t, line), "--accept-gaps", at)
	require.Equal(t, 1, code)
	require.Contains(t, stderr, "--milliseconds")
	mustRun(t, "import", fileWith(t, line), "--milliseconds", at)
	require.Equal(t, line, mustRun(t, "export", "--match=a", at))
}

// One block holds the samples on both sides of the retention's end.
func TestALongBlockHidesNoExpiredSamples(t *testing.T) {
	at := "--url=" + launch(t, t.TempDir(), "--web.enable-admin-api").ready(t)
	var text string
	for day := range 17 {
		text += fmt.Sprintf("rain 1 %d\n", time.Now().Add(-time.Duration(day)*24*time.Hour).UnixMilli())
	}
	_, stderr, code := runCLI(t, "import", fileWith(t, text), at)
	require.Equal(t, 1, code)
	require.Contains(t, stderr, "default retention")
}

func TestInterruptedImportSaysSo(t *testing.T) {
	node := httptest.NewServer(http.NotFoundHandler())
	defer node.Close()
	cmd := exec.Command(os.Args[0], "import", "-", "--url="+node.URL)
	var stderr strings.Builder
	cmd.Env = append(os.Environ(), runMainEnv+"=1")
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	// This is more than a pipe holds, so the command is reading when the write returns.
	_, err = io.WriteString(stdin, strings.Repeat("a 1\n", 1<<19)+"b{")
	require.NoError(t, err)
	require.NoError(t, cmd.Process.Signal(os.Interrupt))
	require.Error(t, cmd.Wait())
	require.Contains(t, stderr.String(), "nothing was imported: interrupt signal received")
}
