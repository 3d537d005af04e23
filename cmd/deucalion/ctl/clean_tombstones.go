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
	"strings"
	"text/tabwriter"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// unreachedPlaces lists where a leaked label value can outlast a complete cleanup.
const unreachedPlaces = `
If you are erasing a leaked value, check the places that the cleanup does not reach:
  - Backups, user snapshots, and the bucket until its replaced blocks are deleted.
  - Server logs and query_log_file.
  - Remote-write endpoints, Alertmanager and Grafana.
  - In each data directory: *.damaged*, leftover/, before-recovery-*, island/, island-unmerged-*,
    and imports/ for an hour after a failed import.
  - The files of a migrated Prometheus, and blocks that were moved into a data directory.
  - The disks of removed nodes, volume snapshots, and the free blocks of unencrypted disks.
  - Metadata, usage statistics, and all stored versions of the configuration, if the value is in the
    name or help text of a metric, in the name of a job, or in a rule.
`

// tombstoneCleanup is a run of "deucalion clean-tombstones".
type tombstoneCleanup struct {
	node           client.Endpoint
	yes            bool
	stdin          *bufio.Reader
	stdout, stderr io.Writer
}

func cleanTombstonesCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion clean-tombstones", "Remove deleted samples from the disks of all nodes now. "+
		"This also ends the undo window of a change of the retention, and destroys the samples that the change hides. "+
		"In that case the command shows those samples, and asks first. The server must run with --web.enable-admin-api.")
	c := &tombstoneCleanup{stdin: bufio.NewReader(os.Stdin), stdout: stdout, stderr: stderr}
	app.Flag("yes", "Destroy hidden samples without asking.").BoolVar(&c.yes)
	node := addNodeFlags(app)
	return cli.Job{App: app, Node: node, Action: "cleaning the tombstones", Work: func(ctx context.Context) error {
		c.node = node.Endpoint
		return c.run(ctx)
	}}
}

func (c *tombstoneCleanup) run(ctx context.Context) error {
	if err := c.confirm(ctx); err != nil {
		return err
	}
	resp, err := client.Do(ctx, c.node, http.MethodPost, "api/v1/admin/tsdb/clean_tombstones", nil, nil)
	if err != nil {
		return fmt.Errorf("%w; a cleanup that has begun continues on the nodes, and repeating the command waits for it", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusNoContent {
		return client.ResponseError(resp)
	}
	cli.PrintWarnings(c.stderr, resp.Header.Values("X-Deucalion-Note"))
	warnings := resp.Header.Values("X-Deucalion-Warning")
	if len(warnings) > 0 {
		return fmt.Errorf("the blocks of the live nodes are clean, but the cleanup is incomplete:\n  %s", strings.Join(warnings, "\n  "))
	}
	fmt.Fprintln(c.stdout, "Cleaned the tombstones.")
	fmt.Fprint(c.stdout, unreachedPlaces)
	return nil
}

// confirm returns nil if no undo window is open, or if the user agrees to end it. It asks again if
// the retention has changed once more during the wait.
func (c *tombstoneCleanup) confirm(ctx context.Context) error {
	var accepted *expiry.Hidden
	for {
		status, err := client.Get[api.RetentionStatus](ctx, c.node, "api/v1/status/retention", nil)
		if err != nil {
			return fmt.Errorf("cannot check whether the retention hides samples, so nothing was cleaned: %w", err)
		}
		hidden := status.Hidden
		if hidden == nil || accepted != nil && accepted.Until == hidden.Until {
			return nil
		}
		t := tabwriter.NewWriter(c.stdout, 0, 0, 2, ' ', 0)
		printHidden(t, hidden)
		fmt.Fprintln(t, "The cleanup ends the undo window, and permanently destroys the hidden samples.")
		if err := t.Flush(); err != nil || c.yes {
			return err
		}
		if !confirmed(ctx, c.stdin, c.stderr, "yes") {
			return errors.New("not confirmed, so nothing was cleaned; scripts can use --yes")
		}
		accepted = hidden
	}
}
