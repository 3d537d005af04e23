// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/internal/connect"
	"github.com/deucaliondb/deucalion/history/client"
)

const schemeHelp = "The default scheme is http, or https if --http.config.file has a tls_config."

// nodeFlags holds the flags of a command that calls a server.
type nodeFlags struct {
	// Server is set while the command's work runs.
	*connect.Server

	address    string
	allowQuery bool
	options    connect.Options
}

// addNodeFlags adds --url and --http.config.file to a command that calls the API of a node.
func addNodeFlags(app *kingpin.Application) *nodeFlags {
	n := &nodeFlags{}
	n.add(app, "Address of any node of the cluster, as [http[s]://]HOST:PORT[/PREFIX].", "localhost:9090")
	return n
}

func (n *nodeFlags) add(app *kingpin.Application, urlHelp, defaultURL string) {
	// The URL is a string for kingpin, whose errors would quote the password.
	app.Flag("url", urlHelp+" "+schemeHelp).Default(defaultURL).StringVar(&n.address)
	app.Flag("http.config.file", "HTTP client configuration file in promtool's format, for credentials, TLS and proxies.").
		PlaceHolder("<file>").StringVar(&n.options.ConfigFile)
}

func (n *nodeFlags) parse() (err error) {
	if n.options.URL, err = connect.ParseURL(n.address); err != nil {
		return fmt.Errorf("--url: %w", err)
	}
	if n.options.URL.RawQuery != "" && !n.allowQuery {
		return errors.New("--url must not have a query string")
	}
	return nil
}

// call runs work with a context in which package client uses the configured HTTP client.
func (n *nodeFlags) call(ctx context.Context, work func(context.Context) error) (err error) {
	if n.Server, err = connect.New(n.options); err != nil {
		return err
	}
	defer n.Client.CloseIdleConnections()
	return n.Explain(work(client.WithHTTPClient(ctx, n.Client)))
}
