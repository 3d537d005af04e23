// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/redact"
)

const schemeHelp = "The default scheme is http, or https if --http.config.file has a tls_config. " +
	"Without a scheme, the default port is 9090."

// The variables have CLI in their names because the Compose files use DEUCALION_URL, and because
// Kubernetes sets DEUCALION_PORT and others for a Service named deucalion.
const (
	urlVariable        = "DEUCALION_CLI_URL"
	configFileVariable = "DEUCALION_CLI_HTTP_CONFIG_FILE"
)

// nodeFlags holds the flags of a command that calls a server.
type nodeFlags struct {
	// Server is set while the command's work runs.
	*client.Server

	address string
	// oneNode marks a command that is about one particular node. It ignores the environment, and
	// takes a single URL, which may have a query string.
	oneNode bool
	options client.ConnectOptions
	// These record whether a flag was given on the command line.
	addressSet, configFileSet bool
}

// addNodeFlags adds --url and --http.config.file to a command that calls the API of a node.
func addNodeFlags(app *kingpin.Application) *nodeFlags {
	n := &nodeFlags{}
	n.add(app, "Address of any node of the cluster, as [http[s]://]HOST[:PORT][/PREFIX]. Separate several with commas to fail over between them.", "localhost:9090")
	return n
}

func (n *nodeFlags) add(app *kingpin.Application, urlHelp, defaultURL string) {
	flag := func(name, help, variable string) *kingpin.FlagClause {
		if !n.oneNode {
			help += " Environment variable: " + variable + "."
		}
		return app.Flag(name, help)
	}
	// The URL is a string for kingpin, whose errors would quote the password.
	flag("url", urlHelp+" "+schemeHelp, urlVariable).Default(defaultURL).IsSetByUser(&n.addressSet).StringVar(&n.address)
	flag("http.config.file", "HTTP client configuration file in promtool's format, for credentials, TLS and proxies.", configFileVariable).
		PlaceHolder("<file>").IsSetByUser(&n.configFileSet).StringVar(&n.options.ConfigFile)
}

// Parse implements cli.Connection.
func (n *nodeFlags) Parse(stderr io.Writer) (err error) {
	if n.oneNode {
		if n.options.URL, err = client.ParseURL(n.address); err != nil {
			return fmt.Errorf("--url: %w", err)
		}
		return nil
	}
	source := "--url"
	if value := os.Getenv(urlVariable); value != "" && !n.addressSet {
		source, n.address = urlVariable, value
	}
	n.options.Defaulted = !n.addressSet && source != urlVariable
	if !n.configFileSet {
		n.options.ConfigFile, n.options.PreferURLLogin = os.Getenv(configFileVariable), n.addressSet
	}
	urls, err := client.ParseURLs(n.address)
	if err != nil {
		return fmt.Errorf("%s: %w", source, err)
	}
	for _, u := range urls {
		if u.RawQuery != "" {
			return fmt.Errorf("%s must not have a query string", source)
		}
	}
	n.options.URL, n.options.Fallbacks = urls[0], urls[1:]
	n.options.Warn = func(err error) { fmt.Fprintln(stderr, "warning:", cli.Printable(redact.Error(err).Error())) }
	if n.addressSet && !n.configFileSet && os.Getenv(urlVariable) != "" {
		return n.checkRecipients()
	}
	return nil
}

// checkRecipients returns an error if --url would take the credentials in the environment to another
// server than the one that they are for.
func (n *nodeFlags) checkRecipients() error {
	known, _ := client.ParseURLs(os.Getenv(urlVariable)) // An invalid value names no server.
	recipients := client.UnexpectedRecipients(n.options, known)
	if len(recipients) == 0 {
		return nil
	}
	return fmt.Errorf("not sending the credentials from %s to %s, which %s does not list; "+
		"pass the file in --http.config.file to send them, or an empty value to send none",
		configFileVariable, strings.Join(recipients, ", "), urlVariable)
}

// Call runs work with n.Server connected, and adds a remedy to its error.
func (n *nodeFlags) Call(ctx context.Context, work func(context.Context) error) (err error) {
	if n.Server, err = client.Connect(n.options); err != nil {
		if n.options.ConfigFile != "" && !n.configFileSet {
			err = fmt.Errorf("%w (%s names the file)", err, configFileVariable)
		}
		return err
	}
	defer n.Client.CloseIdleConnections()
	return n.Explain(work(ctx))
}
