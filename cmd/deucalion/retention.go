// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/expiry"
	"github.com/deucaliondb/deucalion/internal/preview"
)

func retentionShowCommand(stdout, _ io.Writer) job {
	app := kingpin.New("deucalion retention show", "Show the retention policy that is in effect.")
	node := addNodeFlags(app)
	asJSON := outputFlag(app)
	return job{app: app, node: node, action: "reading the retention policy", work: func(ctx context.Context) error {
		s, err := client.Get[api.RetentionStatus](ctx, node.URL, "api/v1/status/retention", nil)
		if err != nil {
			return err
		}
		if asJSON() {
			return printJSON(stdout, s)
		}
		t := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintln(t, "RETENTION\tEXPIRED BEFORE\tSERIES")
		for _, r := range s.Rules {
			fmt.Fprintf(t, "%s\t%s\t%s\n", expiry.FormatRetention(r.Retention), formatCutoff(r), describeSelector(r))
		}
		fmt.Fprintf(t, "\nPolicy in effect: %s\n", s.Policy)
		printWarnings(t, s.Warnings)
		return t.Flush()
	}}
}

func retentionPreviewCommand(stdout, _ io.Writer) job {
	app := kingpin.New("deucalion retention preview", "Check a retention policy file, and estimate how many series and bytes each rule would remove now. "+
		"Nothing is changed. The server must run with --web.enable-admin-api.")
	path := app.Arg("file", "Retention policy file.").Required().String()
	node := addNodeFlags(app)
	asJSON := outputFlag(app)
	return job{app: app, node: node, action: "previewing the retention policy", work: func(ctx context.Context) error {
		text, err := expiry.ReadFile(*path)
		if err != nil {
			return err
		}
		if _, err := expiry.Parse(text); err != nil {
			return fmt.Errorf("%s: %w", *path, err)
		}
		result, err := client.Post[preview.Result](ctx, node.URL, "api/v1/admin/retention/preview", "application/yaml", text)
		if err != nil {
			return err
		}
		if asJSON() {
			return printJSON(stdout, result)
		}
		t := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintln(t, "RETENTION\tREMOVES BEFORE\tSERIES\tPER NODE\tIN BUCKET\tRULE")
		for _, e := range result.Rules {
			fmt.Fprintf(t, "%s\t%s\t%d\t%s\t%s\t%s\n", expiry.FormatRetention(e.Rule.Retention), formatCutoff(e.Rule),
				e.Series, formatBytes(e.LocalBytes), formatBytes(e.BucketBytes), describeSelector(e.Rule))
		}
		fmt.Fprintln(t, "\nSERIES counts the series that would lose samples. Nothing was changed.")
		printWarnings(t, result.Warnings)
		return t.Flush()
	}}
}

func formatCutoff(r expiry.Rule) string {
	if r.Cutoff == expiry.NoCutoff {
		return "-"
	}
	return formatTime(r.Cutoff)
}

func describeSelector(r expiry.Rule) string { return cmp.Or(r.Selector(), "all other series") }
