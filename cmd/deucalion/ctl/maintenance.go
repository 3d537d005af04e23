// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/cmd/deucalion/provision"
	"github.com/deucaliondb/deucalion/cmd/deucalion/rolling"
	"github.com/deucaliondb/deucalion/history/client"
)

const needsSSH = "It logs in with your ssh and sudo, and uses the node ID as the host name. The server must run with --web.enable-admin-api."

func rebootCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion reboot", "Reboot the machines of the nodes one at a time, the leader last. "+
		"Waits for each node to catch up, and stops at the first that does not. Refuses if a reboot would cost the quorum. "+needsSSH)
	nodes := app.Arg("node", "Nodes to reboot. Default: all.").Strings()
	return rollingJob(app, "rebooting the machines", "30m", func(ctx context.Context, addresses []*client.Server, timeout rolling.Limit) error {
		work := rebootWork(*nodes)
		return rolling.Maintain(ctx, rolling.NewClient(addresses), work, timeout, stdout)
	})
}

// rebootWork reboots the machines of the given nodes, or of all nodes if there are none.
func rebootWork(nodes []string) rolling.Maintenance {
	work := rolling.Maintenance{Doing: "Rebooting", Done: "Rebooted", Advice: rebootAdvice}
	for _, node := range nodes {
		work.Nodes = append(work.Nodes, provision.NodeID(node))
	}
	check := func(ctx context.Context, id string) (string, error) {
		out, err := provision.SSH(ctx, provision.MachineOf(id), provision.Reboot, nil, "check")
		if err != nil {
			return "", err
		}
		return parseBootID(out)
	}
	work.Check = func(ctx context.Context, id string) error {
		_, err := check(ctx, id)
		return err
	}
	oldBootIDs := map[string]string{}
	work.Run = func(ctx context.Context, id string) error {
		out, err := provision.SSH(ctx, provision.MachineOf(id), provision.Reboot, nil, "run")
		if err != nil && !strings.HasSuffix(out, "reboot requested\n") {
			return err
		}
		oldBootIDs[id], err = parseBootID(out)
		return err
	}
	work.Verify = func(ctx context.Context, id string) error {
		bootID, err := check(ctx, id)
		if err != nil {
			return fmt.Errorf("cannot read the boot ID of its machine: %w", err)
		}
		if bootID == oldBootIDs[id] {
			return errors.New("its machine has not rebooted yet, because the boot ID is unchanged")
		}
		return nil
	}
	return work
}

const rebootAdvice = `The node was stopped for the reboot. If its machine is still up, "systemd-inhibit --list" there shows what delays the shutdown; ` +
	`reboot the machine yourself, or run "sudo systemctl start deucalion". If it has rebooted, read "sudo journalctl -u deucalion -n 50". ` +
	"Once the node is back, run this command again with the remaining nodes."

var bootIDLine = regexp.MustCompile(`(?m)^boot ID (\S+)`)

// parseBootID returns the boot ID in the output of provision.Reboot, to which a login script may add.
func parseBootID(out string) (string, error) {
	match := bootIDLine.FindStringSubmatch(out)
	if match == nil {
		return "", errors.New("the machine has not reported its boot ID")
	}
	return match[1], nil
}

func rebuildCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion rebuild", "Move the data of a node aside, start the node empty, and wait until it has copied the data of the others. "+
		"The node may be running or not. Refuses unless the other nodes have a quorum without it. "+needsSSH)
	node := app.Arg("node", "Node to rebuild.").Required().String()
	discard := app.Flag("discard", "Delete the old data, instead of keeping it in old-TIME in the data directory.").Bool()
	force := app.Flag("force", "Neither check the quorum nor wait for the node. Use it only if the data is of no use, as after a trial run.").Bool()
	return rollingJob(app, "rebuilding the node", "30m", func(ctx context.Context, addresses []*client.Server, timeout rolling.Limit) error {
		id, oldData := provision.NodeID(*node), "keep"
		if *discard {
			oldData = "discard"
		}
		run := func(ctx context.Context, step string) (string, error) {
			return provision.SSH(ctx, provision.MachineOf(id), provision.Rebuild, nil, step, oldData, id)
		}
		work := rolling.Maintenance{Doing: "Rebuilding", Nodes: []string{id}}
		work.Check = func(ctx context.Context, _ string) error {
			_, err := run(ctx, "check")
			return err
		}
		work.Run = func(ctx context.Context, _ string) error {
			out, err := run(ctx, "run")
			if _, dir, ok := strings.Cut(out, "kept "); ok {
				fmt.Fprintf(stdout, "The old data is in %s. Delete it once you have verified the cluster.\n", strings.TrimSpace(dir))
			}
			return err
		}
		if *force {
			return work.Run(ctx, id)
		}
		// The node itself may belong to another cluster.
		others := slices.DeleteFunc(slices.Clone(addresses), func(a *client.Server) bool { return a.URL.Hostname() == provision.MachineOf(id) })
		if len(others) == 0 {
			return fmt.Errorf("--url must name another node than %s, or a load balancer", id)
		}
		return rolling.Rebuild(ctx, rolling.NewClient(others), work, timeout, stdout)
	})
}
