// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// Exit codes of "deucalion digest" in addition to cli.ExitOK. They follow diff(1).
const (
	exitDifferent = 1
	exitTrouble   = 2
)

func digestCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion digest", "Check the consistency of a cluster by comparing hashes of each node's data at the same log index. The server must run with --web.enable-admin-api. "+
		"Exits with 0 if the data is equal, 1 if nodes differ, and 2 if they could not be compared.")
	node := addNodeFlags(app)
	start, end := &pastTime{allowSmall: true}, &pastTime{allowSmall: true}
	app.Flag("start", "Start of the time range to compare: "+pastTimeFormats+". Default: the oldest sample.").SetValue(start)
	app.Flag("end", "End of the time range to compare, in the same formats. Default: the newest sample.").SetValue(end)
	code := cli.ExitOK
	asJSON := cli.OutputFlag(app)
	exitCode := func(usual int) int {
		if usual != cli.ExitOK {
			return exitTrouble
		}
		return code
	}
	return cli.Job{App: app, Node: node, Action: "comparing the data", ExitCode: exitCode, Work: func(ctx context.Context) error {
		report, err := compareInParts(ctx, node.Endpoint, start.param, end.param, stderr)
		if err != nil {
			return err
		}
		switch report.Result {
		case consistency.Equal:
		case consistency.Mismatch:
			code = exitDifferent
		default:
			code = exitTrouble
		}
		if asJSON() {
			return cli.PrintJSON(stdout, newDigestJSON(report))
		}
		printDigest(stdout, report)
		return nil
	}}
}

func printDigest(w io.Writer, r *protocol.DigestReport) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	var reasons []string // why nodes returned no hash
	fmt.Fprintln(t, "NODE\tVERDICT\tSERIES\tSAMPLES\tHASH\tTABLES\tSECONDS")
	for _, n := range r.Nodes {
		verdict := "ok"
		switch {
		case n.Differs:
			verdict = "DIFFERS"
		case n.Result == nil:
			verdict, reasons = "MISSING", append(reasons, n.ID+": "+n.Missing)
		case n.Result.Err != "":
			verdict, reasons = "ERROR", append(reasons, n.ID+": "+n.Result.Err)
		}
		if n.Result == nil || len(n.Result.Ranges) == 0 {
			fmt.Fprintf(t, "%s\t%s\t\t\t\t\t\n", n.ID, verdict)
			continue
		}
		for _, x := range n.Result.Ranges {
			fmt.Fprintf(t, "%s\t%s\t%d\t%d\t%s\t%s\t%.3f\n", n.ID, verdict, x.Series, x.Samples, x.Hash, n.Result.StateHash, n.Result.Seconds)
		}
	}
	_ = t.Flush() // A failed write to stdout cannot be reported.
	for _, reason := range reasons {
		fmt.Fprintln(w, reason)
	}
	fmt.Fprintf(w, "%s at log index %d", r.Result, r.Index)
	if len(r.Differing) > 0 {
		fmt.Fprintf(w, ": %s", strings.Join(r.Differing, ", "))
	}
	fmt.Fprintln(w)
}
