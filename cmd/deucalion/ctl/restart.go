// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"errors"
	"io"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/cmd/deucalion/rolling"
	"github.com/deucaliondb/deucalion/history/client"
)

func restartCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion restart", "Restart all nodes one at a time, the leader last, to apply new flags or another version. "+
		"Waits for each node to catch up, and stops at the first that does not. Refuses if a restart would cost the quorum. "+
		"The server must run with --web.enable-admin-api.")
	return rollingJob(app, "restarting the nodes", "10m", func(ctx context.Context, addresses []*client.Server, timeout rolling.Limit) error {
		return rolling.RestartAll(ctx, rolling.NewClient(addresses), timeout, stdout)
	})
}

// rollingJob adds the flags of a command that takes nodes down.
func rollingJob(app *kingpin.Application, action, defaultTimeout string, work func(context.Context, []*client.Server, rolling.Limit) error) cli.Job {
	var timeout rolling.Limit
	app.Flag("timeout", "How long to wait for each node. The default only limits the time in which no start or catch-up makes progress.").
		Default(defaultTimeout).IsSetByUser(&timeout.Total).DurationVar(&timeout.Time)
	node := addNodeFlags(app)
	app.Validate(func(*kingpin.Application) error {
		if timeout.Time <= 0 {
			return errors.New("--timeout must be positive")
		}
		return nil
	})
	return cli.Job{App: app, Node: node, Action: action, Work: func(ctx context.Context) error {
		// Each address gets its own client, because some requests are for one particular node.
		addresses, err := client.ConnectEach(node.options)
		if err != nil {
			return err
		}
		for _, a := range addresses {
			defer a.Client.CloseIdleConnections()
		}
		if err := work(ctx, addresses, timeout); err != nil {
			return errors.New(err.Error()) // It already has its remedy, which node would add again.
		}
		return nil
	}}
}
