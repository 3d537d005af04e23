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
	"net/url"
	"os"
	"strings"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const deleteSeriesPath = "api/v1/admin/tsdb/delete_series"

// seriesDeletion is a run of "deucalion delete-series".
type seriesDeletion struct {
	node                          client.Endpoint
	form                          url.Values // the parameters of both the dry run and the delete
	dryRun, yes, allowAll, asJSON bool
	stdin                         *bufio.Reader
	stdout, stderr                io.Writer
}

func deleteSeriesCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion delete-series", "Delete series from all nodes and from object storage. It shows the series, samples and time range, and asks first. "+
		"Only a backup can undo a delete. The server must run with --web.enable-admin-api.")
	d := &seriesDeletion{stdin: bufio.NewReader(os.Stdin), stdout: stdout, stderr: stderr}
	var hasStart, hasEnd bool
	match := app.Flag("match", `Series selector, for example up{job="old"}. Repeatable: a series is deleted if it matches any of them.`).Required().Strings()
	start, end := &pastTime{allowSmall: true}, &pastTime{allowSmall: true}
	app.Flag("start", "Start of the time range, inclusive: "+pastTimeFormats+". Default: the oldest sample.").IsSetByUser(&hasStart).SetValue(start)
	app.Flag("end", "End of the time range, inclusive, in the same formats. A date means 00:00 on that day. Default: the newest sample.").
		IsSetByUser(&hasEnd).SetValue(end)
	app.Flag("dry-run", "Show the series, samples and time range, and exit.").BoolVar(&d.dryRun)
	app.Flag("yes", "Do not ask for confirmation.").BoolVar(&d.yes)
	app.Flag("allow-all", "With --yes, delete even if the selectors match every series in the time range, or use an external or replica label, which stored series lack.").BoolVar(&d.allowAll)
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	app.Action(func(*kingpin.ParseContext) error {
		// An unset variable in a script must not widen the range.
		emptyStart := hasStart && start.param == ""
		emptyEnd := hasEnd && end.param == ""
		if emptyStart || emptyEnd {
			return errors.New("--start and --end must not be empty; omit the flag to leave that side of the range open")
		}
		interactive := !d.dryRun && !d.yes
		if asJSON() && interactive {
			return errors.New("--output=json needs --dry-run or --yes")
		}
		return nil
	})
	return cli.Job{App: app, Node: node, Action: "deleting series", Work: func(ctx context.Context) error {
		d.node, d.asJSON = node.Endpoint, asJSON()
		d.form = url.Values{"match[]": *match, "start": {start.param}, "end": {end.param}}
		return d.run(ctx)
	}}
}

func (d *seriesDeletion) run(ctx context.Context) error {
	plan, err := d.preview(ctx)
	if err != nil {
		return err
	}
	if err := d.print(plan); err != nil {
		return err
	}
	end, found := plan.End()
	if err := d.checkLabels(plan, found); err != nil {
		return err
	}
	if d.dryRun || !found {
		d.printOutcome("Nothing was deleted.")
		return nil
	}
	// Samples that are newer than the preview must survive.
	d.form.Set("end", client.Seconds(end))
	needsConfirmation := !d.yes
	tooBroadForScript := plan.MatchesEverything && !d.allowAll
	switch {
	case needsConfirmation:
		plan, err = d.confirm(ctx, plan)
	case tooBroadForScript:
		err = errors.New("the selectors match every series, so nothing was deleted; add --allow-all if that is intended")
	}
	if err != nil {
		return err
	}
	if err := d.commit(ctx); err != nil {
		return fmt.Errorf("%w; --dry-run shows whether the delete has taken effect", err)
	}
	d.printOutcome(fmt.Sprintf("Deleted %s of %d series.", plan.DescribeSamples(), plan.Series))
	if plan.HiddenMaxTime != nil {
		d.printOutcome("Also deleted any matching samples that the change of the retention hides.")
	}
	return nil
}

// checkLabels fails if a label that stored series lack may make the delete miss its series or hit
// others, and nobody will be asked to confirm the plan.
func (d *seriesDeletion) checkLabels(plan *admin.DryRunResult, found bool) error {
	willAsk := !d.yes && found
	if len(plan.UnstoredLabels) == 0 || d.dryRun || d.allowAll || willAsk {
		return nil
	}
	return fmt.Errorf("the selectors use %s, which the cluster does not add to stored series, so nothing was deleted; "+
		"remove those matchers, or add --allow-all if the series have labels of that name themselves", strings.Join(plan.UnstoredLabels, ", "))
}

func (d *seriesDeletion) preview(ctx context.Context) (*admin.DryRunResult, error) {
	plan, err := client.PostForm[admin.DryRunResult](ctx, d.node, deleteSeriesPath+"/preview", d.form)
	if err != nil {
		return nil, fmt.Errorf("the dry run failed, so nothing was deleted: %w", err)
	}
	return plan, nil
}

// confirm asks for confirmation and returns a recount, because an import or a lagging sender may
// have added samples during the wait. In that case it asks again.
func (d *seriesDeletion) confirm(ctx context.Context, plan *admin.DryRunResult) (*admin.DryRunResult, error) {
	for {
		phrase := "yes"
		if plan.MatchesEverything {
			phrase = "delete everything"
		}
		fmt.Fprintln(d.stderr, "Only a backup can undo a delete.")
		if !confirmed(ctx, d.stdin, d.stderr, phrase) {
			return nil, errors.New("not confirmed, so nothing was deleted; scripts can use --yes")
		}
		recount, err := d.preview(ctx)
		if err != nil {
			return nil, err
		}
		if !recount.Exceeds(plan) {
			return recount, nil
		}
		plan = recount
		fmt.Fprint(d.stdout, "\nMore samples match than before, so nothing was deleted yet.\n\n")
		if err := d.print(plan); err != nil {
			return nil, err
		}
	}
}

func (d *seriesDeletion) commit(ctx context.Context) error {
	header := map[string]string{"Content-Type": "application/x-www-form-urlencoded"}
	resp, err := client.Do(ctx, d.node, http.MethodPost, deleteSeriesPath, header, strings.NewReader(d.form.Encode()))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusNoContent {
		return client.ResponseError(resp)
	}
	return nil
}

func (d *seriesDeletion) print(plan *admin.DryRunResult) error {
	if d.asJSON {
		return cli.PrintJSON(d.stdout, plan)
	}
	var b strings.Builder
	for _, series := range plan.Examples {
		fmt.Fprintln(&b, series)
	}
	more := plan.Series - int64(len(plan.Examples))
	if more > 0 {
		fmt.Fprintf(&b, "and %d more series\n", more)
	}
	if plan.Samples > 0 {
		fmt.Fprintf(&b, "\nThis would delete %s of %d series, from %s to %s.\n",
			plan.DescribeSamples(), plan.Series, timeutil.FormatMillis(plan.MinTime), timeutil.FormatMillis(plan.MaxTime))
	}
	cli.PrintWarnings(&b, plan.Warnings)
	if plan.MatchesEverything {
		fmt.Fprintln(&b, "THIS MATCHES EVERYTHING: every series would lose all of its samples in the time range.")
	}
	_, err := io.WriteString(d.stdout, b.String())
	return err
}

func (d *seriesDeletion) printOutcome(text string) {
	w := d.stdout
	if d.asJSON {
		w = d.stderr
	}
	fmt.Fprintln(w, text)
}
