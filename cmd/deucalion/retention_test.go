// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestPreviewPrintsFlagsThatFreeSpace(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		cutoff := time.Now().Add(-99*time.Hour - 30*time.Minute).UnixMilli()
		fmt.Fprintf(w, `{"data":{"nodes":[{"id":"n1","voter":true,"disk":"low","space_request":{"max_bytes":%d,"cutoff":%d}}]}}`, 12<<20, cutoff)
	}))
	defer s.Close()
	stdout, stderr, code := runCLI(t, "retention", "preview", "--free-space", "--url="+s.URL)
	require.Equal(t, cli.ExitOK, code, stderr)
	o, err := parse(t, regexp.MustCompile(`--storage\S+`).FindAllString(stdout, -1)...)
	require.NoError(t, err)
	require.Equal(t, 99*time.Hour, o.server.Storage.RetentionTime)
	require.EqualValues(t, 12<<20, o.server.Storage.RetentionSize)

	for _, args := range [][]string{nil, {"--free-space", "retention.yml"}} {
		_, stderr, code = runCLI(t, append([]string{"retention", "preview", "--url=" + s.URL}, args...)...)
		require.Equal(t, cli.ExitUsage, code)
		require.Contains(t, stderr, "either a retention policy file or --free-space")
	}
}
