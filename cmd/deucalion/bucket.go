// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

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

	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/ship"
)

const bucketUsage = `usage: deucalion bucket <command> [<flags>]

Inspect and manage the blocks in a cluster's object storage. The server must run with --web.enable-admin-api.

Commands (each has its own --help):
  ls      list each block with its owner, time range and state
  verify  check blocks against their checksums
  adopt   let the cluster rewrite and delete blocks that it did not write
  forget  drop a lost block from the catalog, so that queries succeed without it
`

func runBucket(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if len(args) > 0 {
		switch args[0] {
		case "ls", "list":
			return runBucketList(ctx, args[1:], stdout, stderr)
		case "verify":
			return runBucketVerify(ctx, args[1:], stdout, stderr)
		case "adopt":
			return runBucketAdopt(ctx, args[1:], os.Stdin, stdout, stderr)
		case "forget":
			return runBucketForget(ctx, args[1:], stdout, stderr)
		case "-h", "--help":
			fmt.Fprint(stdout, bucketUsage)
			return exitOK
		}
		fmt.Fprintf(stderr, "Error: unknown command %q\n", args[0])
	}
	fmt.Fprint(stderr, bucketUsage)
	return exitUsage
}

func runBucketList(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion bucket ls", "List the blocks in the cluster's object storage. The server must run with --web.enable-admin-api.")
	base := nodeURLFlag(app)
	return runCommand(ctx, app, args, stdout, stderr, "listing the bucket", func(ctx context.Context) error {
		all, err := client.Get[ship.Inventory](ctx, *base, "api/v1/admin/bucket/blocks", nil)
		if err != nil {
			return err
		}
		t := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintln(t, blockHeader+"\tOWNER\tSTATE")
		for _, b := range all.Blocks {
			fmt.Fprintf(t, "%s\t%s\t%s\n", blockColumns(b), b.Owner, strings.Join(strings.Fields(b.State), " "))
		}
		printWarnings(stderr, all.Warnings)
		return t.Flush()
	})
}

const blockHeader = "BLOCK\tFROM\tTO\tSIZE\tLABELS"

func blockColumns(b ship.BlockInfo) string {
	if b.MinTime == 0 && b.MaxTime == 0 {
		return b.ULID.String() + "\t-\t-\t-\t-"
	}
	return fmt.Sprintf("%s\t%s\t%s\t%s\t%s", b.ULID, formatTime(b.MinTime), formatTime(b.MaxTime), formatBytes(b.Bytes), b.Labels)
}

func countBlocks(n int) string {
	if n == 1 {
		return "1 block"
	}
	return fmt.Sprintf("%d blocks", n)
}

func printWarnings(w io.Writer, warnings []string) {
	for _, text := range warnings {
		fmt.Fprintln(w, "Warning:", text)
	}
}

func runBucketVerify(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion bucket verify", "Have a node read the blocks in the cluster's long-term storage and compare them with their checksums. "+
		"Exits with 0 only if all are intact. The server must run with --web.enable-admin-api.")
	base := nodeURLFlag(app)
	blocks := app.Flag("block", "ULID of a block to verify. Repeatable. Default: all blocks in the cluster's long-term storage.").Strings()
	return runCommand(ctx, app, args, stdout, stderr, "verifying the bucket", func(ctx context.Context) error {
		if len(*blocks) == 0 {
			all, err := client.Get[ship.Inventory](ctx, *base, "api/v1/admin/bucket/blocks", nil)
			if err != nil {
				return err
			}
			for _, b := range all.Blocks {
				if b.Needed {
					*blocks = append(*blocks, b.ULID.String())
				}
			}
			printWarnings(stderr, all.Warnings)
		}
		failed := 0
		for _, id := range *blocks {
			v, err := client.PostForm[ship.VerifyResult](ctx, *base, "api/v1/admin/bucket/verify", url.Values{"block": {id}})
			switch {
			case ctx.Err() != nil:
				return ctx.Err()
			case err != nil:
				failed++
				fmt.Fprintf(stdout, "%s  NOT VERIFIED: %s\n", id, err)
			case v.Fault != "":
				failed++
				fmt.Fprintf(stdout, "%s  FAILED: %s\n", id, v.Fault)
			default:
				fmt.Fprintf(stdout, "%s  ok\n", id)
			}
		}
		if failed > 0 {
			return fmt.Errorf("%d of %d blocks did not pass", failed, len(*blocks))
		}
		fmt.Fprintf(stdout, "Verified %s.\n", countBlocks(len(*blocks)))
		return nil
	})
}

func runBucketForget(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion bucket forget", "Drop a block whose objects are missing in the bucket from the catalog, so that queries of its range succeed without it. "+
		"It deletes nothing. The server must run with --web.enable-admin-api.")
	base := nodeURLFlag(app)
	block := app.Flag("block", "ULID of the block.").Required().String()
	return runCommand(ctx, app, args, stdout, stderr, "forgetting the block", func(ctx context.Context) error {
		b, err := client.PostForm[ship.BlockInfo](ctx, *base, "api/v1/admin/bucket/forget", url.Values{"block": {*block}})
		if err == nil {
			fmt.Fprintf(stdout, "Queries from %s to %s no longer need block %s.\n", formatTime(b.MinTime), formatTime(b.MaxTime), b.ULID)
		}
		return err
	})
}

func runBucketAdopt(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion bucket adopt", "Let the cluster rewrite and delete blocks that it did not write, so that its deletes and --objstore.retention remove their samples. "+
		"It shows its plan and asks first. Adoption cannot be undone. The server must run with --web.enable-admin-api.")
	base := nodeURLFlag(app)
	yes := app.Flag("yes", "Do not ask for confirmation.").Bool()
	dryRun := app.Flag("dry-run", "Show the plan and exit.").Bool()
	blocks := app.Flag("block", "ULID of a block to adopt. Repeatable. Default: all read-only blocks in the cluster's long-term storage.").Strings()
	var matching bool
	match := app.Flag("match", `Adopt the blocks whose external labels match this selector, for example {cluster="old-name"}.`).IsSetByUser(&matching).String()
	discard := app.Flag("discard-deletes", "Discard the deletes inherited from earlier clusters with the same labels, instead of confirming them.").Bool()
	return runCommand(ctx, app, args, stdout, stderr, "adopting blocks", func(ctx context.Context) error {
		form := url.Values{"block": *blocks, "discard_deletes": {strconv.FormatBool(*discard)}, "dry_run": {"true"}}
		if matching {
			form.Set("match", *match)
		}
		plan, err := client.PostForm[ship.AdoptPlan](ctx, *base, "api/v1/admin/bucket/adopt", form)
		if err != nil {
			return err
		}
		if len(plan.Blocks)+len(plan.Deletes) == 0 {
			fmt.Fprintln(stdout, "Nothing to adopt. `deucalion bucket ls` shows the owner of each block.")
			return nil
		}
		if err := printAdoptPlan(stdout, plan, *discard); err != nil || *dryRun {
			return err
		}
		if !*yes {
			if err := confirmAdoption(ctx, stdin, stdout); err != nil {
				return err
			}
			form.Set("plan", plan.ID) // The operator has agreed to this plan only.
		}
		form.Del("dry_run")
		if plan, err = client.PostForm[ship.AdoptPlan](ctx, *base, "api/v1/admin/bucket/adopt", form); err == nil {
			fmt.Fprintf(stdout, "Adopted %s.\n", countBlocks(len(plan.Blocks)))
		}
		return err
	})
}

func printAdoptPlan(w io.Writer, plan *ship.AdoptPlan, discard bool) error {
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
	for _, x := range [][2]string{
		{"expire", "DELETED after 48 hours, because of the retention of " + plan.Retention},
		{"delete", "DELETED after 48 hours, because of an earlier delete"},
		{"clean up", "deleted after 48 hours, because the original writer has replaced or emptied the data"},
		{"rewrite", "rewritten if earlier deletes match any samples"},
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
	printWarnings(w, plan.Warnings)
	return nil
}

func confirmAdoption(ctx context.Context, in io.Reader, out io.Writer) error {
	fmt.Fprint(out, "Type \"yes\" to continue: ")
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(in).ReadString('\n') // EOF counts as "no".
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
	case line := <-answer:
		if line == "yes" || line == "y" {
			return nil
		}
	}
	return errors.New("not confirmed, so nothing was adopted; scripts can use --yes")
}
