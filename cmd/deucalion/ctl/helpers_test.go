// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

// run runs the command that args name, and returns its exit code.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	c, rest := cli.Command{Subcommands: Commands()}.Find(args)
	return c.Run(ctx, rest, stdout, stderr)
}

func runCLI(t *testing.T, args ...string) (stdout, stderr string, code int) {
	var out, errOut bytes.Buffer
	code = run(t.Context(), args, &out, &errOut)
	return out.String(), errOut.String(), code
}

// downAddress returns a reserved loopback address on which nothing listens.
func downAddress(t *testing.T) string {
	t.Helper()
	var ports freeport.Ports
	t.Cleanup(ports.Release)
	port, err := ports.Take()
	require.NoError(t, err)
	return fmt.Sprintf("127.0.0.1:%d", port)
}

// runWithResponse runs a command against a fake server that sends the given response. It returns a
// summary of the request, the output and the exit code.
func runWithResponse(t *testing.T, status int, response string, args ...string) (request, out string, code int) {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request = r.Method + " " + r.URL.Path + " " + r.FormValue("id") + r.FormValue("start") + r.FormValue("end")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, response)
	}))
	defer s.Close()
	var b bytes.Buffer
	code = run(t.Context(), append(args, "--url="+s.URL+"/p"), &b, &b)
	return request, b.String(), code
}
