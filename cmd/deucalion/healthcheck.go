// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/alecthomas/kingpin/v2"
)

// runHealthcheck implements "deucalion healthcheck", the health check for containers without a
// shell. It exits with 0 if the response has status 200, and with 1 otherwise. It never exits with
// 2, which Docker reserves.
func runHealthcheck(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion healthcheck", "Check whether a server is ready. Exits with 0 if it responds with status 200, and with 1 otherwise.")
	target := app.Flag("url", "URL to request. Use the path /-/ready for readiness, or /-/healthy for liveness.").
		Default("http://localhost:9090/-/ready").URL()
	timeout := app.Flag("timeout", "Timeout for the request.").Default("2s").Duration()
	insecure := app.Flag("insecure", "Skip verification of the server's TLS certificate, which is usually not valid for localhost.").Bool()
	return min(exitFailed, runCommand(ctx, app, args, stdout, stderr, "checking health", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, *timeout)
		defer cancel()
		return checkHealth(ctx, *target, *insecure)
	}))
}

func checkHealth(ctx context.Context, target *url.URL, insecure bool) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return err
	}
	// Proxy environment variables are ignored, because the server runs in the same container.
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: insecure}, DisableKeepAlives: true}
	client := &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	if err != nil {
		return fmt.Errorf("read response: %w", err)
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s returned %s: %s", target.Redacted(), resp.Status, strings.TrimSpace(string(body)))
	}
	return nil
}
