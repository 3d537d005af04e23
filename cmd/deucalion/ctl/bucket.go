// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/alecthomas/kingpin/v2"
	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

func bucketListCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion bucket ls", "List the blocks in the cluster's object storage. The server must run with --web.enable-admin-api.")
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Node: node, Action: "listing the bucket", Work: func(ctx context.Context) error {
		all, err := client.Get[shipper.Inventory](ctx, node.Endpoint, "api/v1/admin/bucket/blocks", nil)
		if err != nil {
			return err
		}
		cli.PrintWarnings(stderr, all.Warnings)
		if asJSON() {
			return cli.PrintJSON(stdout, blocksJSON(all.Blocks))
		}
		t := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintln(t, blockHeader+"\tOWNER\tSTATE")
		for _, b := range all.Blocks {
			fmt.Fprintf(t, "%s\t%s\t%s\n", blockColumns(b), b.Owner, strings.Join(strings.Fields(b.State), " "))
		}
		return t.Flush()
	}}
}

const blockHeader = "BLOCK\tFROM\tTO\tSIZE\tLABELS"

func blockColumns(b shipper.BlockInfo) string {
	if b.MinTime == 0 && b.MaxTime == 0 {
		return b.ULID.String() + "\t-\t-\t-\t-"
	}
	return fmt.Sprintf("%s\t%s\t%s\t%s\t%s", b.ULID, timeutil.FormatMillis(b.MinTime), timeutil.FormatMillis(b.MaxTime), humanize.IBytes(uint64(b.Bytes)), b.Labels)
}

func countBlocks(n int) string { return english.Plural(n, "block", "") }

func bucketVerifyCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion bucket verify", "Have a node read the blocks in the cluster's long-term storage and compare them with their checksums. "+
		"Exits with 0 only if all are intact. The server must run with --web.enable-admin-api.")
	node := addNodeFlags(app)
	blocks := app.Flag("block", "ULID of a block to verify. Repeatable. Default: all blocks in the cluster's long-term storage.").Strings()
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Node: node, Action: "verifying the bucket", Work: func(ctx context.Context) error {
		if len(*blocks) == 0 {
			all, err := client.Get[shipper.Inventory](ctx, node.Endpoint, "api/v1/admin/bucket/blocks", nil)
			if err != nil {
				return err
			}
			for _, b := range all.Blocks {
				if b.Needed {
					*blocks = append(*blocks, b.ULID.String())
				}
			}
			cli.PrintWarnings(stderr, all.Warnings)
		}
		if !asJSON() {
			_, err := verifyBlocks(ctx, node.Endpoint, *blocks, stdout)
			return err
		}
		checks, err := verifyBlocks(ctx, node.Endpoint, *blocks, stderr)
		if checks == nil {
			return err
		}
		return errors.Join(err, cli.PrintJSON(stdout, checks))
	}}
}

// verifyBlocks prints the result for each block as it arrives. It returns nil results if it could
// not attempt all blocks.
func verifyBlocks(ctx context.Context, node client.Endpoint, ids []string, w io.Writer) ([]blockCheckJSON, error) {
	checks, failed := []blockCheckJSON{}, 0
	var cause error // the last failed request, for which the caller may know a remedy
	step := progress.Begin(ctx, "Verifying", int64(len(ids)), "blocks")
	defer step.End()
	for _, id := range ids {
		v, err := client.PostForm[shipper.VerifyResult](ctx, node, "api/v1/admin/bucket/verify", url.Values{"block": {id}})
		step.Add(1)
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case err != nil:
			failed, cause = failed+1, err
			checks = append(checks, blockCheckJSON{id, "not_verified", err.Error()})
			fmt.Fprintf(w, "%s  NOT VERIFIED: %s\n", id, err)
		case v.Fault != "":
			failed++
			checks = append(checks, blockCheckJSON{id, "failed", v.Fault})
			fmt.Fprintf(w, "%s  FAILED: %s\n", id, v.Fault)
		default:
			checks = append(checks, blockCheckJSON{id, "ok", ""})
			fmt.Fprintf(w, "%s  ok\n", id)
		}
	}
	if failed > 0 {
		return checks, errors.Join(fmt.Errorf("%d of %d blocks did not pass", failed, len(ids)), cause)
	}
	fmt.Fprintf(w, "Verified %s.\n", countBlocks(len(ids)))
	return checks, nil
}

func bucketForgetCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion bucket forget", "Drop a block whose objects are missing in the bucket from the catalog, so that queries of its range succeed without it. "+
		"For a block that is downsampled or has earlier external labels, stop warning of all such blocks with its labels. "+
		"It deletes nothing. The server must run with --web.enable-admin-api.")
	node := addNodeFlags(app)
	block := app.Flag("block", "ULID of the block.").Required().String()
	return cli.Job{App: app, Node: node, Action: "forgetting the block", Work: func(ctx context.Context) error {
		b, err := client.PostForm[shipper.BlockInfo](ctx, node.Endpoint, "api/v1/admin/bucket/forget", url.Values{"block": {*block}})
		if err != nil {
			return err
		}
		forgotten := "block " + b.ULID.String()
		if b.Owner == "other" {
			forgotten += ", or the other excluded blocks with the labels " + b.Labels
		}
		fmt.Fprintf(stdout, "Queries from %s to %s no longer need %s.\n", timeutil.FormatMillis(b.MinTime), timeutil.FormatMillis(b.MaxTime), forgotten)
		return nil
	}}
}

func bucketAdoptCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion bucket adopt", "Let the cluster rewrite and delete blocks that it did not write, so that its deletes and --objstore.retention remove their samples. "+
		"It shows its plan and asks first. Adoption cannot be undone. The server must run with --web.enable-admin-api.")
	node := addNodeFlags(app)
	yes := app.Flag("yes", "Do not ask for confirmation.").Bool()
	dryRun := app.Flag("dry-run", "Show the plan and exit.").Bool()
	blocks := app.Flag("block", "ULID of a block to adopt. Repeatable. Default: all read-only blocks in the cluster's long-term storage.").Strings()
	var matching bool
	match := app.Flag("match", `Adopt the blocks whose external labels match this selector, for example {cluster="old-name"}.`).IsSetByUser(&matching).String()
	discard := app.Flag("discard-deletes", "Discard the deletes inherited from earlier clusters with the same labels, instead of confirming them.").Bool()
	return cli.Job{App: app, Node: node, Action: "adopting blocks", Work: func(ctx context.Context) error {
		form := url.Values{"block": *blocks, "discard_deletes": {strconv.FormatBool(*discard)}, "dry_run": {"true"}}
		if matching {
			form.Set("match", *match)
		}
		plan, err := client.PostForm[shipper.AdoptPlan](ctx, node.Endpoint, "api/v1/admin/bucket/adopt", form)
		if err != nil {
			return err
		}
		if len(plan.Blocks)+len(plan.Deletes) == 0 {
			fmt.Fprintln(stdout, "Nothing to adopt. `deucalion bucket ls` shows the owner of each block.")
			return nil
		}
		if err := printAdoptPlan(stdout, plan, *discard); err != nil {
			return err
		}
		if *dryRun {
			return nil
		}
		if !*yes {
			if !confirmed(ctx, bufio.NewReader(os.Stdin), stdout, "yes") {
				return errors.New("not confirmed, so nothing was adopted; scripts can use --yes")
			}
			form.Set("plan", plan.ID) // The operator has agreed to this plan only.
		}
		form.Del("dry_run")
		plan, err = client.PostForm[shipper.AdoptPlan](ctx, node.Endpoint, "api/v1/admin/bucket/adopt", form)
		if err == nil {
			fmt.Fprintf(stdout, "Adopted %s.\n", countBlocks(len(plan.Blocks)))
		}
		return err
	}}
}

func printAdoptPlan(w io.Writer, plan *shipper.AdoptPlan, discard bool) error {
	effects := map[string]int{}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, blockHeader+"\tWRITER\tEFFECT")
	for _, b := range plan.Blocks {
		fmt.Fprintf(t, "%s\t%q\t%s\n", blockColumns(b.BlockInfo), b.Writer, b.Effect)
		effects[b.Effect]++
	}
	if err := t.Flush(); err != nil {
		return err
	}
	fmt.Fprintf(w, "\nThe cluster %s adopts %s. From then on, its deletes and retention remove their samples.\n", plan.Labels, countBlocks(len(plan.Blocks)))
	after := fmt.Sprintf("after %.0f hours", plan.DeletionDelay.Hours())
	for _, x := range [][2]string{
		{"expire", "DELETED " + after + ", because of the retention of " + plan.Retention},
		{"delete", "DELETED " + after + ", because of an earlier delete"},
		{"clean up", "deleted " + after + ", because the original writer has replaced or emptied the data"},
		{"rewrite", "rewritten if earlier deletes or the retention policy match any samples"},
	} {
		if n := effects[x[0]]; n > 0 {
			fmt.Fprintf(w, "  %s will be %s.\n", countBlocks(n), x[1])
		}
	}
	if len(plan.Deletes) > 0 {
		decision := "keep hiding samples (--discard-deletes shows them again)"
		if discard {
			decision = "are discarded, so their samples become visible again"
		}
		fmt.Fprintf(w, "These deletes of earlier clusters %s:\n  %s\n", decision, strings.Join(plan.Deletes, "\n  "))
	}
	cli.PrintWarnings(w, plan.Warnings)
	return nil
}
