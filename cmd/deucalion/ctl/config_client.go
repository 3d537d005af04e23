// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/history/client"
)

const configRoutes = "api/v1/admin/config/"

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
	err := c.node.AwaitCluster(ctx, *c.timeout, c.stderr, func() error {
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
	err = c.node.AwaitCluster(ctx, *c.timeout, c.stderr, func() (err error) {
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
