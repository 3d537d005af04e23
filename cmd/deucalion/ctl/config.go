// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/dustin/go-humanize/english"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

const configNeedsAdminAPI = "The server must run with --web.enable-admin-api."

func configDirArg(app *kingpin.Application) *string {
	return app.Arg("dir", "Directory with prometheus.yml and the files that it names by relative paths.").Required().String()
}

func readBundle(dir string, stderr io.Writer) (config.Bundle, error) {
	files, warnings, err := config.Read(dir)
	cli.PrintWarnings(stderr, warnings)
	return files, err
}

func configPushCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion config push", "Check prometheus.yml and the files that it names on all live nodes, store them in the cluster, "+
		"and wait until those nodes run them. Only nodes with --config.source=cluster follow a push. "+configNeedsAdminAPI)
	dir := configDirArg(app)
	force := app.Flag("force", "Replace the current version even if it was pushed from another directory.").Bool()
	withoutQuorum := app.Flag("without-quorum", "During a loss of quorum, run the files on every node in --url that responds, without storing them in the cluster. "+
		"Those nodes keep the files until the next push.").Bool()
	c := newConfigClient(app, stderr)
	return cli.Job{App: app, Node: c.node, Action: "pushing the configuration", Work: c.withTimeout(func(ctx context.Context) error {
		files, err := readBundle(*dir, stderr)
		if err != nil {
			return err
		}
		if *withoutQuorum {
			return c.pushWithoutQuorum(ctx, *dir, files, *force, stdout)
		}
		versions, err := c.history(ctx)
		if err != nil {
			return err
		}
		request := config.Request{ID: rand.Text(), Files: files}
		if len(versions) > 0 {
			request.Base = versions[0].Number
		}
		if len(versions) > 0 && !*force {
			if err := c.checkFresh(ctx, *dir, files, versions[0]); err != nil {
				return err
			}
		}
		result, err := c.push(ctx, request)
		if err != nil {
			return err
		}
		if err := addPush(*dir, result.Version.Origin); err != nil {
			fmt.Fprintf(stderr, "warning: cannot record the push, so the next one from this directory needs --force: %s\n", err)
		}
		return printPushResult(stdout, stderr, result)
	})}
}

// checkFresh fails if a push of dir would replace files that dir has never had.
func (c *configClient) checkFresh(ctx context.Context, dir string, files config.Bundle, current config.Version) error {
	seen, err := hasPush(dir, current.Origin)
	if seen || err != nil {
		return err
	}
	comparison, err := c.compare(ctx, files)
	if err != nil || len(comparison.Files) == 0 {
		return err
	}
	return fmt.Errorf("%w: %s was not pushed from %s, so this push could undo it; nothing was changed. "+
		"Run \"deucalion config diff %[3]s\", add the changes that the directory lacks, and push with --force", config.ErrConflict, current, dir)
}

func printPushResult(stdout, stderr io.Writer, r *config.Result) error {
	cli.PrintWarnings(stderr, r.Warnings)
	switch v := r.Version; {
	case r.Unchanged:
		fmt.Fprintf(stdout, "version %d already has these files\n", v.Number)
	default:
		fmt.Fprintf(stdout, "stored version %d: %s\n", v.Number, cli.Printable(describeChanges(v)))
	}
	if running := r.In(config.Running); len(running) > 0 {
		fmt.Fprintf(stdout, "running on %s\n", strings.Join(running, ", "))
	}
	for _, id := range r.In(config.Away) {
		fmt.Fprintf(stderr, "warning: node %s is down or catching up, and loads the version when it is back\n", id)
	}
	return r.Err()
}

func describeChanges(v config.Version) string {
	names := slices.Clone(v.Changed)
	for i, name := range names {
		if slices.Contains(v.Removed, name) {
			names[i] = "removed " + name
		}
	}
	text := strings.Join(names, ", ")
	if more := v.ChangedCount - len(v.Changed); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	if v.RollbackOf != 0 {
		text = fmt.Sprintf("rollback to version %d (%s)", v.RollbackOf, text)
	}
	return text
}

func configDiffCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion config diff", "Show what \"deucalion config push\" would change, and check the files on all live nodes. "+
		"Secrets are redacted. "+configNeedsAdminAPI)
	dir := configDirArg(app)
	check := app.Flag("check", "Fail if there are differences.").Bool()
	c := newConfigClient(app, stderr)
	return cli.Job{App: app, Node: c.node, Action: "comparing the configuration", Work: c.withTimeout(func(ctx context.Context) error {
		files, err := readBundle(*dir, stderr)
		if err != nil {
			return err
		}
		comparison, err := c.compare(ctx, files)
		if err != nil {
			return err
		}
		cli.PrintWarnings(stderr, comparison.Warnings)
		printComparison(stdout, comparison)
		switch {
		case comparison.Rejection != "":
			return fmt.Errorf("a push would fail: %s", comparison.Rejection)
		case *check && len(comparison.Files) > 0:
			return errors.New("the pushed configuration differs from the directory")
		}
		return nil
	})}
}

func printComparison(w io.Writer, c *config.Comparison) {
	for _, f := range c.Files {
		if f.Note != "" {
			fmt.Fprintf(w, "%s %s (%s)\n", f.Change, cli.Printable(f.Name), f.Note)
		} else {
			fmt.Fprintf(w, "%s %s\n%s", f.Change, cli.Printable(f.Name), f.Lines)
		}
	}
	switch {
	case c.Version == 0:
		fmt.Fprintln(w, "The cluster has no pushed configuration yet. Nothing was applied.")
	case len(c.Files) == 0:
		fmt.Fprintf(w, "No differences from version %d.\n", c.Version)
	default:
		fmt.Fprintf(w, "Differences from version %d in %s. Nothing was applied.\n", c.Version, english.Plural(len(c.Files), "file", ""))
	}
}

func configHistoryCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion config history", "List the stored versions of the pushed configuration, the current one first. "+configNeedsAdminAPI)
	c, asJSON := newConfigClient(app, stderr), cli.OutputFlag(app)
	return cli.Job{App: app, Node: c.node, Action: "listing the versions", Work: c.withTimeout(func(ctx context.Context) error {
		versions, err := c.history(ctx)
		switch {
		case err != nil:
			return err
		case asJSON():
			return cli.PrintJSON(stdout, orEmpty(versions))
		case len(versions) == 0:
			fmt.Fprintln(stdout, "no pushed configuration")
			return nil
		}
		t := cli.NewTable(stdout, "VERSION", "TIME", "USER", "CHANGES")
		for _, v := range versions {
			t.Row(v.Number, v.Time.UTC().Format(time.RFC3339), v.User, describeChanges(v))
		}
		return t.Flush()
	})}
}

func configRollbackCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion config rollback", "Push the files of a stored version again, as a new version. "+configNeedsAdminAPI)
	var named bool
	target := app.Arg("version", "Number from \"deucalion config history\". Default: the version before the current one.").
		Action(func(*kingpin.ParseContext) error { named = true; return nil }).Uint64()
	c := newConfigClient(app, stderr)
	return cli.Job{App: app, Node: c.node, Action: "rolling back", Work: c.withTimeout(func(ctx context.Context) error {
		versions, err := c.history(ctx)
		switch {
		case err != nil:
			return err
		case named && *target == 0:
			return errors.New("versions start at 1")
		case len(versions) == 0 || len(versions) == 1 && !named:
			return errors.New("the cluster has no earlier version of the configuration")
		case !named:
			*target = versions[1].Number
		}
		result, err := c.push(ctx, config.Request{ID: rand.Text(), Base: versions[0].Number, RollbackTo: *target})
		if err != nil {
			return err
		}
		return printPushResult(stdout, stderr, result)
	})}
}
