// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
)

const readyPath = "/-/ready"

// healthcheckCommand is the health check for containers without a shell. It exits with 0 if the
// response has status 200, and with 1 otherwise. It never exits with 2, which Docker reserves.
func healthcheckCommand(_, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion healthcheck", "Check whether a server is ready. Exits with 0 if it responds with status 200, and with 1 otherwise.")
	// Proxy environment variables are ignored, because the server runs in the same container.
	node := &nodeFlags{oneNode: true}
	node.options.Direct = true
	node.add(app, "URL to request. Use the path /-/ready for readiness, which is the default, or /-/healthy for liveness.", "localhost:9090"+readyPath)
	timeout := app.Flag("timeout", "Timeout for the request.").Default("2s").Duration()
	app.Flag("insecure", "Skip verification of the server's TLS certificate, which is usually not valid for localhost.").BoolVar(&node.options.Insecure)
	return cli.Job{
		App: app, Node: node, Action: "checking health",
		ExitCode: func(usual int) int { return min(usual, cli.ExitFailed) },
		Work: func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, *timeout)
			defer cancel()
			return checkHealth(ctx, node.Client, *node.URL)
		},
	}
}

// checkHealth requests target, or its readiness endpoint if target is the base URL of a node.
func checkHealth(ctx context.Context, c *http.Client, target url.URL) error {
	switch path := strings.TrimRight(target.Path, "/"); {
	case strings.Contains(path, "/-/"):
		target.Path = path
	case path == "" || path != target.Path:
		target.Path = path + readyPath
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return err
	}
	resp, err := c.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	// A node redirects its route prefix to a page below it.
	if to, err := resp.Location(); err == nil && strings.HasPrefix(to.Path, target.Path+"/") && !strings.Contains(target.Path, "/-/") {
		target.Path += readyPath
		return checkHealth(ctx, c, target)
	}
	return client.ResponseError(resp)
}
