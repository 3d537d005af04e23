// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	configRoutes         = "api/v1/admin/config/"
	configRetryInterval  = time.Second
	configNoticeInterval = 10 * time.Second
)

// configClient sends the requests of the config commands. It repeats them while the cluster is forming
// or electing a leader, which is safe because a push has an ID.
type configClient struct {
	node    *nodeFlags
	timeout *time.Duration
	stderr  io.Writer
}

func newConfigClient(app *kingpin.Application, stderr io.Writer) *configClient {
	timeout := app.Flag("timeout", "How long to wait for the cluster and its nodes.").Default("3m").Duration()
	return &configClient{node: addNodeFlags(app), timeout: timeout, stderr: stderr}
}

func (c *configClient) withTimeout(work func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		if *c.timeout <= 0 {
			return fmt.Errorf("--timeout must be positive, got %s", *c.timeout)
		}
		ctx, cancel := context.WithTimeout(ctx, *c.timeout)
		defer cancel()
		return work(ctx)
	}
}

func (c *configClient) history(ctx context.Context) (versions []config.Version, _ error) {
	err := c.retry(ctx, func() error {
		got, err := client.Get[[]config.Version](ctx, c.node.Endpoint, configRoutes+"history", nil)
		if err == nil {
			versions = *got
		}
		return err
	})
	return versions, err
}

func (c *configClient) compare(ctx context.Context, files config.Bundle) (*config.Comparison, error) {
	return postConfig[config.Comparison](ctx, c, "preview", config.Request{Files: files})
}

func (c *configClient) push(ctx context.Context, r config.Request) (*config.Result, error) {
	result, err := postConfig[config.Result](ctx, c, "push", r)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("%w; \"deucalion config history\" shows whether the version was stored", err)
	}
	return result, err
}

func postConfig[T any](ctx context.Context, c *configClient, route string, r config.Request) (result *T, _ error) {
	body, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	err = c.retry(ctx, func() (err error) {
		result, err = client.Post[T](ctx, c.node.Endpoint, configRoutes+route, "application/json", body)
		return err
	})
	// The message is about the user's files, not about the request.
	status, ok := errors.AsType[*client.StatusError](err)
	if ok && (status.Code == http.StatusBadRequest || status.Code == http.StatusConflict) {
		return nil, errors.New(status.Message)
	}
	return result, err
}

// retry calls request until it succeeds, fails for good, or ctx is done. It prints why it waits.
func (c *configClient) retry(ctx context.Context, request func() error) error {
	cause := "no response"
	var printedAt time.Time
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, configRetryInterval) {
		err := request()
		lacksAddress := c.node.options.Defaulted && errors.Is(err, syscall.ECONNREFUSED)
		if err == nil || lacksAddress || ctx.Err() == nil && !isTemporary(err) {
			return err
		}
		latest := redact.Error(c.cause(ctx, err))
		if ctx.Err() != nil {
			break
		}
		cause = latest.Error()
		if time.Since(printedAt) >= configNoticeInterval {
			printedAt = time.Now()
			fmt.Fprintf(c.stderr, "waiting for the cluster: %s\n", cause)
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return errors.New("interrupted")
	}
	return fmt.Errorf("the cluster was not available within %s: %s", *c.timeout, cause)
}

// cause replaces the bare 503 of a node that is not ready with the reason from its readiness check.
func (c *configClient) cause(ctx context.Context, err error) error {
	status, ok := errors.AsType[*client.StatusError](err)
	if !ok || status.Message != http.StatusText(http.StatusServiceUnavailable) {
		return c.node.Explain(err)
	}
	resp, readyErr := client.Do(ctx, c.node.Endpoint, http.MethodGet, "-/ready", nil, nil)
	if readyErr != nil {
		return readyErr
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		return err
	}
	return client.ResponseError(resp)
}

// isTemporary reports whether err may come from a cluster that is starting or has lost its leader.
func isTemporary(err error) bool {
	if status, ok := errors.AsType[*client.StatusError](err); ok {
		return status.Code >= http.StatusBadGateway && status.Code <= http.StatusGatewayTimeout
	}
	if lookup, ok := errors.AsType[*net.DNSError](err); ok && lookup.IsNotFound {
		return false
	}
	if network, ok := errors.AsType[*net.OpError](err); ok {
		return network.Op != "remote error" // The server has rejected the TLS handshake.
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}
