// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
)

// nodeBackupLogin is the file with which "deucalion init --backup" lets a node call the cluster.
const nodeBackupLogin = "/etc/deucalion/backup-http.yml"

// receiverPrompt decides whether a restore installs Alertmanagers and remote_write endpoints.
type receiverPrompt struct {
	yes bool
	// terminal is nil in a script, whose standard input may be the script itself or never end.
	terminal *bufio.Reader
	out      io.Writer
	declined bool
}

// confirm names the receivers, and reports whether the operator wants them.
func (p *receiverPrompt) confirm(ctx context.Context, receivers []string) (bool, error) {
	fmt.Fprintln(p.out, "The configuration in the backup sends alerts or samples to:")
	for _, name := range receivers {
		fmt.Fprintf(p.out, "  %s\n", cli.Printable(name))
	}
	switch {
	case p.yes:
	case p.terminal == nil:
		return false, errors.New("pass --yes if this cluster replaces the original, or --skip-config if it must not send alerts or samples there")
	default:
		fmt.Fprintln(p.out, "Confirm only if this cluster replaces the original. Any other answer restores everything but these receivers.")
		p.declined = !confirmed(ctx, p.terminal, p.out, "yes")
	}
	return !p.declined, nil
}

// warn repeats at the end of a long restore that the receivers are missing.
func (p *receiverPrompt) warn(w io.Writer) {
	if p.declined {
		fmt.Fprintln(w, "warning: the Alertmanagers and remote_write endpoints were not restored, so THIS CLUSTER SENDS NO ALERTS; "+
			`if it replaces the original, run "deucalion config push", or repeat the restore with --yes`)
	}
}

// explainLoginOnNode adds the remedy for a restore that a node has refused. It applies on a machine
// that has the file nodeLogin, unless the operator has passed another configFile.
func explainLoginOnNode(err error, configFile, nodeLogin string) error {
	response, ok := errors.AsType[*client.StatusError](err)
	if !ok {
		return err
	}
	_, statErr := os.Stat(nodeLogin)
	// Without a configuration file, the command sends plain HTTP to a TLS port, which answers with 400.
	lacksLogin := configFile == "" && (response.Code == http.StatusUnauthorized || response.Code == http.StatusBadRequest)
	switch {
	case statErr != nil:
	case lacksLogin:
		return fmt.Errorf("%w; on a node, pass --url=NODE --http.config.file=%s (%s)", err, nodeLogin, shareGuide)
	case configFile == nodeLogin && response.Code == http.StatusForbidden:
		return fmt.Errorf("%w; give the user backup the role admin in operator/roles.yml for the time of the restore (%s)", err, shareGuide)
	}
	return err
}
