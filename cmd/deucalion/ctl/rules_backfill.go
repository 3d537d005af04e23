// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os"
	"slices"
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/dustin/go-humanize/english"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/cmd/deucalion/ruledir"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/rules/backfill"
)

// ruleBackfill is a run of "deucalion rules backfill".
type ruleBackfill struct {
	node    client.Endpoint
	form    url.Values
	retrier client.Retrier
	stderr  io.Writer
	total   backfill.Report

	shownAt      time.Time
	shownPercent int64
}

func rulesBackfillCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion rules backfill", "Compute the history of recording rules and import it. Existing samples are not overwritten; if they differ, it explains how to repair them and exits with 1. "+
		"After an interruption, repeat the command to resume. The server must run with --web.enable-admin-api.")
	files := app.Arg("file", "Rule files or directories. Without any, --namespace and --group select from the stored groups and the cluster's rule_files.").ExistingFilesOrDirs()
	var start, end pastTime
	app.Flag("start", "Start of the time range: "+pastTimeFormats+".").Required().SetValue(&start)
	app.Flag("end", "End of the time range, inclusive, in the same formats.").Default("now").SetValue(&end)
	namespaces := app.Flag("namespace", "Only backfill the groups of this namespace. Repeatable.").Strings()
	groups := app.Flag("group", "Only backfill the groups with this name. Repeatable.").Strings()
	node, asJSON := addNodeFlags(app), cli.OutputFlag(app)
	app.Action(func(*kingpin.ParseContext) error {
		if len(*files) == 0 && cmp.Or(*namespaces...) == "" && cmp.Or(*groups...) == "" {
			return errors.New("name a rule file, or select groups of the cluster with --namespace or --group")
		}
		return nil
	})
	return cli.Job{App: app, Node: node, Action: "backfilling rules", Work: func(ctx context.Context) error {
		b := &ruleBackfill{node: node.Endpoint, retrier: client.Retrier{Logger: commandLogger(stderr)}, stderr: stderr}
		b.form = url.Values{"start": {start.param}, "end": {end.param}, "namespace": *namespaces, "group": *groups}
		for _, file := range *files {
			if err := b.addPath(file); err != nil {
				return err
			}
		}
		// A request without files would select the groups of the cluster.
		if len(*files) > 0 && !b.form.Has("rules") {
			return errors.New("found no rule files in the given paths")
		}
		if err := b.run(ctx, start.String(), end.String()); err != nil {
			return err
		}
		err := b.print(stdout, asJSON())
		b.printRepair(node, *files)
		return err
	}}
}

// addPath adds a rule file to the request, or the files that a sync would read from a directory.
func (b *ruleBackfill) addPath(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	files := map[string]string{path: path}
	if info.IsDir() {
		contents, err := ruledir.Read(path)
		if err != nil {
			return err
		}
		printSkippedFiles(b.stderr, contents)
		files = contents.Files
	}
	for _, namespace := range slices.Sorted(maps.Keys(files)) {
		text, err := os.ReadFile(files[namespace])
		if err != nil {
			return err
		}
		if ruledir.IsTestFile(text) {
			fmt.Fprintf(b.stderr, skippedTestFormat, cli.Printable(files[namespace]))
			continue
		}
		b.form.Add("filename", namespace)
		b.form.Add("rules", string(text))
	}
	return nil
}

func (b *ruleBackfill) run(ctx context.Context, typedStart, typedEnd string) error {
	if err := b.requestSlice(ctx); err != nil {
		return err
	}
	// The times count as they were typed, so that an age matches on a later day.
	checkpoint := newCheckpoint[int64]("backfill", b.total.Fingerprint, b.total.Revision, typedStart, typedEnd)
	resumeAt := checkpoint.load()
	for b.total.Next <= b.total.End {
		// The checkpoint counts only once the earlier run's first samples are found, because older input
		// may have been imported since.
		written, existing := b.samples()
		switch {
		case b.total.Repair != nil:
			// A resumed run has to find the differences again.
			checkpoint.save(b.total.Repair.Start)
		case written > 0 || resumeAt <= b.total.Next:
			checkpoint.save(b.total.Next)
		case existing > 0:
			b.total.Next = min(resumeAt, b.total.End)
			fmt.Fprintf(b.stderr, "resuming an interrupted backfill at %s\n", timeutil.FormatMillis(b.total.Next))
		}
		b.form.Set("start", client.Seconds(b.total.Next))
		b.form.Set("end", client.Seconds(b.total.End))
		if err := b.requestSlice(ctx); err != nil {
			if ctx.Err() != nil {
				err = errors.New("interrupted")
			}
			next := b.total.Next
			if b.total.Repair != nil {
				next = b.total.Repair.Start
			}
			return fmt.Errorf("%w; to resume, repeat the command or use --start=%s", err, timeutil.FormatMillis(next))
		}
	}
	checkpoint.remove()
	return nil
}

// requestSlice backfills one slice, and adds it to the total.
func (b *ruleBackfill) requestSlice(ctx context.Context) error {
	var slice *backfill.Report
	err := b.retrier.Do(ctx, func() (err error) {
		slice, err = client.PostForm[backfill.Report](ctx, b.node, backfill.Path, b.form)
		return err
	})
	switch {
	case err != nil:
		return err
	case b.total.Rules == nil:
		b.total = *slice
		b.total.Warnings, b.total.State = []string{}, ""
	case slice.Fingerprint != b.total.Fingerprint:
		return errors.New("the rules have changed during the backfill, or differ between the nodes")
	default:
		b.total.Next, b.total.End = slice.Next, slice.End
		for i, r := range slice.Rules {
			sum := &b.total.Rules[i]
			sum.Written += r.Written
			sum.Existing += r.Existing
			sum.Differing += r.Differing
			sum.Expired += r.Expired
			sum.Failed += r.Failed
			sum.Error = cmp.Or(sum.Error, r.Error)
		}
	}
	for _, w := range slice.Warnings {
		b.warn(w)
	}
	b.form.Set("state", slice.State)
	b.total.Repair = slice.Repair
	b.showProgress()
	return nil
}

func (b *ruleBackfill) samples() (written, existing int64) {
	for _, r := range b.total.Rules {
		written, existing = written+r.Written, existing+r.Existing
	}
	return written, existing
}

func (b *ruleBackfill) warn(text string) {
	if !slices.Contains(b.total.Warnings, text) {
		b.total.Warnings = append(b.total.Warnings, text)
		fmt.Fprintf(b.stderr, "warning: %s\n", cli.Printable(text))
	}
}

// showProgress prints a line every 10 percent or 10 seconds.
func (b *ruleBackfill) showProgress() {
	percent := 100 * (b.total.Next - b.total.Start) / (b.total.End + 1 - b.total.Start)
	if percent/10 == b.shownPercent/10 && time.Since(b.shownAt) < 10*time.Second {
		return
	}
	b.shownPercent, b.shownAt = percent, time.Now()
	written, _ := b.samples()
	fmt.Fprintf(b.stderr, "%3d%%  up to %s  %s written\n", percent, timeutil.FormatMillis(b.total.Next), english.Plural(int(written), "sample", ""))
}

// print shows the totals. It returns an error if an evaluation has failed, or if the cluster keeps
// samples that differ from the results.
func (b *ruleBackfill) print(w io.Writer, asJSON bool) error {
	var differing, failure error
	for _, r := range b.total.Rules {
		if r.Differing > 0 {
			b.warn(fmt.Sprintf("the results of rule %q differ from %s, which a backfill does not overwrite", r.Record, english.Plural(int(r.Differing), "existing sample", "")))
			differing = errors.New("some existing samples differ from the results, and were kept; the results that were missing have been imported")
		}
		if r.Failed > 0 {
			b.warn(fmt.Sprintf("rule %q first failed at %s", r.Record, r.Error))
			failure = errors.New("some evaluations failed and left gaps; all other results were imported")
		} else if r.Written+r.Existing+r.Expired == 0 {
			b.warn(fmt.Sprintf("rule %q returned no samples; check that its input exists in the time range, and include the rules that it reads", r.Record))
		}
	}
	if asJSON {
		return errors.Join(cli.PrintJSON(w, b.total), failure, differing)
	}
	t := cli.NewTable(w, "GROUP", "RULE", "WRITTEN", "EXISTING", "EXPIRED", "FAILED")
	for _, r := range b.total.Rules {
		t.Row(r.Group, r.Record, r.Written, r.Existing, r.Expired, r.Failed)
	}
	return errors.Join(t.Flush(), failure, differing)
}
