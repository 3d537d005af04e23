// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/alecthomas/kingpin/v2"
	"github.com/dustin/go-humanize"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/cmd/deucalion/lowdisk"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

func retentionShowCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion retention show", "Show the retention that is in effect, and the samples that a recent change has hidden.")
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Node: node, Action: "reading the retention policy", Work: func(ctx context.Context) error {
		s, err := client.Get[api.RetentionStatus](ctx, node.Endpoint, "api/v1/status/retention", nil)
		if err != nil {
			return err
		}
		if asJSON() {
			return cli.PrintJSON(stdout, s)
		}
		t := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintln(t, "RETENTION\tEXPIRED BEFORE\tSERIES")
		for _, r := range s.Rules {
			fmt.Fprintf(t, "%s\t%s\t%s\n", s.Limits.Describe(r), formatCutoff(r), describeSelector(r))
		}
		fmt.Fprintf(t, "\nPolicy in effect: %s\n", s.Policy)
		printLimits(t, s.Limits)
		if s.UndoWindow != "" {
			fmt.Fprintf(t, "Undo window: %s\n", s.UndoWindow)
		}
		printHidden(t, s.Hidden)
		if s.Hidden != nil && len(s.Hidden.Rules) > 0 {
			fmt.Fprintln(t, "To get the hidden samples back, revert the change on all nodes before they are removed. To remove them now, run deucalion clean-tombstones.")
		}
		cli.PrintWarnings(t, s.Warnings)
		return t.Flush()
	}}
}

func retentionPreviewCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion retention preview", "Check a retention policy file, and estimate how many series and bytes each rule would remove now. "+
		"For that, the server must run with --web.enable-admin-api. Nothing is changed.")
	path := app.Arg("file", "Retention policy file.").String()
	freeSpace := app.Flag("free-space", "Instead of checking a file, print the retention time and the size limit that free enough space on the nodes whose disks are low.").Bool()
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	app.Action(func(*kingpin.ParseContext) error {
		hasFile := *path != ""
		if hasFile == *freeSpace {
			return errors.New("pass either a retention policy file or --free-space")
		}
		return nil
	})
	return cli.Job{App: app, Node: node, Action: "previewing the retention policy", Work: func(ctx context.Context) error {
		if *freeSpace {
			return previewFreeSpace(ctx, node.Endpoint, stdout, asJSON())
		}
		text, err := expiry.ReadFile(*path)
		if err != nil {
			return err
		}
		if _, err := expiry.Parse(text); err != nil {
			return fmt.Errorf("%s: %w", *path, err)
		}
		result, err := client.Post[expiry.Preview](ctx, node.Endpoint, "api/v1/admin/retention/preview", "application/yaml", text)
		if err != nil {
			return err
		}
		if asJSON() {
			return cli.PrintJSON(stdout, result)
		}
		t := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintln(t, "RETENTION\tREMOVES BEFORE\tMATCHES\tSERIES\tPER NODE\tIN BUCKET\tRULE")
		for _, e := range result.Rules {
			matched := "-"
			if e.Matched != nil {
				matched = strconv.FormatInt(*e.Matched, 10)
			}
			fmt.Fprintf(t, "%s\t%s\t%s\t%d\t%s\t%s\t%s\n", result.Limits.Describe(e.Rule), formatCutoff(e.Rule), matched,
				e.Series, humanize.IBytes(uint64(e.LocalBytes)), humanize.IBytes(uint64(e.BucketBytes)), describeSelector(e.Rule))
		}
		fmt.Fprintln(t, "\nMATCHES counts the series under each rule, and SERIES those that would lose samples now. Nothing was changed.")
		printLimits(t, result.Limits)
		cli.PrintWarnings(t, result.Warnings)
		return t.Flush()
	}}
}

// previewFreeSpace prints the retention that frees enough space on the low disks.
func previewFreeSpace(ctx context.Context, node client.Endpoint, w io.Writer, asJSON bool) error {
	advice, err := lowdisk.Fetch(ctx, node)
	if err != nil {
		return err
	}
	if asJSON {
		return cli.PrintJSON(w, advice)
	}
	if len(advice.Needs) == 0 {
		fmt.Fprintln(w, "No voter asks for a shorter retention.")
		cli.PrintWarnings(w, advice.Warnings)
		return nil
	}
	t := cli.NewTable(w, "NODE", "BLOCKS", "MUST SHRINK TO", "REMOVES BEFORE")
	for _, n := range advice.Needs {
		t.Row(n.ID, humanize.IBytes(uint64(n.BlocksBytes)), humanize.IBytes(uint64(n.MaxBlocksBytes)), timeutil.FormatMillis(n.RemovesBefore.UnixMilli()))
	}
	err = t.Flush()
	if advice.Time != "" {
		fmt.Fprintf(w, "\nThis retention frees enough space on these nodes. Nothing was changed.\n  --storage.tsdb.retention.time=%s\n", advice.Time)
	}
	if advice.Size != "" {
		fmt.Fprintf(w, "So does this size limit, which has no undo window:\n  --storage.tsdb.retention.size=%s\n", advice.Size)
	}
	if advice.Time != "" || advice.Size != "" {
		fmt.Fprintln(w, "You can also set it as storage.tsdb.retention in the configuration, which overrides both flags.")
	}
	cli.PrintWarnings(w, advice.Warnings)
	return err
}

func printLimits(w io.Writer, l expiry.Limits) {
	if l.SizeBytes > 0 {
		fmt.Fprintf(w, "Size limit: %s per node. Beyond it, expired samples are removed, and then the oldest of all series.\n", humanize.IBytes(uint64(l.SizeBytes)))
	}
	if l.Bucket != "" {
		unlimited := strings.NewReplacer(expiry.FormatRetention(expiry.Forever), "none")
		fmt.Fprintf(w, "Time limits: %s on the nodes, %s in the bucket.\n", unlimited.Replace(l.Nodes), unlimited.Replace(l.Bucket))
	}
}

func printHidden(w io.Writer, h *expiry.Hidden) {
	if h == nil {
		return
	}
	fmt.Fprintf(w, "\nThe retention has changed recently. The undo window ends at %s.\n", timeutil.FormatMillis(h.Until))
	for _, change := range h.Changes {
		fmt.Fprintf(w, "Change: %s\n", change)
	}
	if h.Incomplete != "" {
		fmt.Fprintf(w, "The count of the hidden samples is incomplete: %s.\n", h.Incomplete)
	} else if len(h.Rules) == 0 {
		fmt.Fprintln(w, "No samples are hidden.")
	}
	if len(h.Rules) == 0 {
		return
	}
	fmt.Fprintln(w, "\nHIDDEN SAMPLES\tSERIES\tPER NODE\tIN BUCKET\tREMOVED FROM\tRULE")
	for _, r := range h.Rules {
		fmt.Fprintf(w, "%d\t%d\t%s\t%s\t%s\t%s\n", r.Samples, r.Series, humanize.IBytes(uint64(r.LocalBytes)), humanize.IBytes(uint64(r.BucketBytes)),
			timeutil.FormatMillis(r.RemovedFrom), cmp.Or(r.Match, otherSeries))
	}
	fmt.Fprintln(w)
	from, to := h.Range()
	fmt.Fprintf(w, "Hidden time range: %s to %s\n", timeutil.FormatMillis(from.UnixMilli()), timeutil.FormatMillis(to.UnixMilli()))
}

const otherSeries = "all other series"

func formatCutoff(r expiry.Rule) string {
	if r.Cutoff == expiry.NoCutoff {
		return "-"
	}
	return timeutil.FormatMillis(r.Cutoff)
}

func describeSelector(r expiry.Rule) string { return cmp.Or(r.Selector(), otherSeries) }
