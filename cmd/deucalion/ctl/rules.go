// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/rogpeppe/go-internal/diff"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/cmd/deucalion/ruledir"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

const (
	ruleGroupsPath = "api/v1/rule_groups"
	// rulesTimeout limits each request of the rules commands.
	rulesTimeout  = 2 * time.Minute
	needsRulesAPI = "The server must run with --web.enable-rules-api."
)

// ruleScope selects the namespaces that a rules command looks at. If it is empty, it selects all.
type ruleScope []string

func ruleScopeFlag(app *kingpin.Application) *ruleScope {
	return (*ruleScope)(app.Flag("namespace", "Only consider this namespace. Repeat for several. Default: all namespaces.").Strings())
}

func (s ruleScope) filter(groups []rulestore.Group) []rulestore.Group {
	return slices.DeleteFunc(groups, func(g rulestore.Group) bool { return len(s) > 0 && !slices.Contains(s, g.Namespace) })
}

// fetch returns the stored groups in the scope.
func (s ruleScope) fetch(ctx context.Context, node *nodeFlags) ([]rulestore.Group, error) {
	ctx, cancel := context.WithTimeout(ctx, rulesTimeout)
	defer cancel()
	groups, err := client.Get[[]rulestore.Group](ctx, node.Endpoint, ruleGroupsPath, nil)
	if err != nil {
		return nil, err
	}
	return s.filter(*groups), nil
}

func rulesListCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion rules list", "List the rule groups that are stored in the cluster. Groups from rule_files are not included. "+needsRulesAPI)
	scope, node, asJSON := ruleScopeFlag(app), addNodeFlags(app), cli.OutputFlag(app)
	return cli.Job{App: app, Node: node, Action: "listing the rule groups", Work: func(ctx context.Context) error {
		groups, err := scope.fetch(ctx, node)
		switch {
		case err != nil:
			return err
		case asJSON():
			return cli.PrintJSON(stdout, ruleGroupsJSON(groups))
		case len(groups) == 0:
			fmt.Fprintln(stdout, "no stored rule groups")
			return nil
		}
		t := cli.NewTable(stdout, "NAMESPACE", "GROUP", "INTERVAL", "RULES")
		for _, g := range groups {
			interval := "default"
			if g.Interval != 0 {
				interval = g.Interval.String()
			}
			t.Row(g.Namespace, g.Name, interval, len(g.Rules))
		}
		return t.Flush()
	}}
}

// ruleComparison compares a directory of rule files with the stored groups.
type ruleComparison struct {
	dir   *string
	scope *ruleScope
	node  *nodeFlags

	// Set by load.
	contents   *ruledir.Contents
	have, want []rulestore.Group
	change     rulestore.Change
}

func newRuleComparison(app *kingpin.Application) *ruleComparison {
	dir := app.Arg("dir", "Directory of rule files. The namespace of a file is its top-level field \"namespace\", or else its path within the directory without the extension.").Required().String()
	return &ruleComparison{dir: dir, scope: ruleScopeFlag(app), node: addNodeFlags(app)}
}

const skippedTestFormat = "skipping %s, which is a promtool test file\n"

func printSkippedFiles(stderr io.Writer, contents *ruledir.Contents) {
	for _, file := range contents.Ignored {
		fmt.Fprintf(stderr, "warning: ignoring %s, whose extension is none of %s\n", file, strings.Join(ruledir.Extensions, ", "))
	}
	for _, file := range slices.Sorted(maps.Keys(contents.Tests)) {
		fmt.Fprintf(stderr, skippedTestFormat, cli.Printable(file))
	}
}

func (c *ruleComparison) load(ctx context.Context, stderr io.Writer) error {
	contents, err := ruledir.Read(*c.dir)
	if err != nil {
		return err
	}
	printSkippedFiles(stderr, contents)
	if c.have, err = c.scope.fetch(ctx, c.node); err != nil {
		return err
	}
	for _, namespace := range *c.scope {
		hasFile := contents.Files[namespace] != ""
		isStored := slices.ContainsFunc(c.have, func(g rulestore.Group) bool { return g.Namespace == namespace })
		if !hasFile && !isStored {
			return fmt.Errorf("neither %s nor the cluster has the namespace %q", *c.dir, namespace)
		}
	}
	c.contents, c.want = contents, c.scope.filter(contents.Groups)
	c.change = rulestore.Diff(c.have, c.want)
	return nil
}

// checkDirectory fails if the directory is probably not the one that the user meant, or incomplete.
func (c *ruleComparison) checkDirectory() error {
	sharesNamespace := slices.ContainsFunc(c.have, func(g rulestore.Group) bool { return c.contents.Files[g.Namespace] != "" })
	switch {
	case len(c.contents.Files) == 0:
		return fmt.Errorf("%s has no rule files; pass --force to delete the %d stored groups", *c.dir, len(c.have))
	case len(c.have) > 0 && !sharesNamespace:
		return fmt.Errorf("%s has no file for any stored namespace, such as %q; select namespaces with --namespace, "+
			"or pass --force to delete the %d stored groups", *c.dir, c.have[0].Namespace, len(c.have))
	}
	for _, id := range c.change.Delete {
		misnamedFile := c.contents.Misnamed(id.Namespace)
		if misnamedFile != "" {
			return fmt.Errorf("the stored namespace %q has no file, because %s is ignored; rename or remove that file, "+
				"or pass --force to delete %d stored groups", id.Namespace, misnamedFile, len(c.change.Delete))
		}
		emptiedDir := c.contents.Emptied(id.Namespace)
		if emptiedDir != "" {
			return fmt.Errorf("%s has no rule files, and the stored namespace %q has no file; check for a missing mount or submodule, "+
				"or else remove that directory or pass --force to delete %d stored groups", filepath.Join(*c.dir, emptiedDir), id.Namespace, len(c.change.Delete))
		}
	}
	return nil
}

// print lists the changes, optionally with their lines, and returns a summary.
func (c *ruleComparison) print(w io.Writer, withLines bool) (summary string) {
	have, created := rulestore.ByID(c.have), 0
	show := func(verb string, id rulestore.ID, from, to []byte) {
		fmt.Fprintf(w, "%s %s\n", verb, id)
		if withLines {
			_, hunks, _ := strings.Cut(string(diff.Diff("", from, "", to)), "+++ \n") // Without file names.
			fmt.Fprintln(w, hunks)
		}
	}
	for _, g := range c.change.Set {
		if old, ok := have[g.ID]; ok {
			show("update", g.ID, old.YAML(), g.YAML())
		} else {
			show("create", g.ID, nil, g.YAML())
			created++
		}
	}
	for _, id := range c.change.Delete {
		show("delete", id, have[id].YAML(), nil)
	}
	return fmt.Sprintf("%d new, %d changed, %d deleted, %d unchanged",
		created, len(c.change.Set)-created, len(c.change.Delete), len(c.want)-len(c.change.Set))
}

func rulesDiffCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion rules diff", "Show the changes that \"deucalion rules sync\" would make. "+needsRulesAPI)
	c := newRuleComparison(app)
	check := app.Flag("check", "Fail if there are differences.").Bool()
	return cli.Job{App: app, Node: c.node, Action: "comparing the rule groups", Work: func(ctx context.Context) error {
		if err := c.load(ctx, stderr); err != nil {
			return err
		}
		fmt.Fprintf(stdout, "Groups: %s. Nothing was applied.\n", c.print(stdout, true))
		if err := c.checkDirectory(); err != nil {
			fmt.Fprintf(stderr, "warning: a sync would fail: %s\n", err)
		}
		if *check && !c.change.Empty() {
			return errors.New("the stored groups differ from the directory")
		}
		return nil
	}}
}

func rulesSyncCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion rules sync", "Make the stored rule groups equal to a directory of rule files, in one atomic change. "+
		"Groups that the directory lacks are deleted. "+needsRulesAPI)
	c := newRuleComparison(app)
	force := app.Flag("force", "Sync even if the directory or a subdirectory has no rule files, or there is none for any stored namespace.").Bool()
	return cli.Job{App: app, Node: c.node, Action: "syncing the rule groups", Work: func(ctx context.Context) error {
		if err := c.load(ctx, stderr); err != nil {
			return err
		}
		if err := c.checkDirectory(); err != nil && !*force {
			return err
		}
		if err := c.apply(ctx); err != nil {
			return err
		}
		fmt.Fprintf(stdout, "Groups: %s. The stored groups match the directory.\n", c.print(stdout, false))
		return nil
	}}
}

// apply commits the change, and confirms the result by reading it back.
func (c *ruleComparison) apply(ctx context.Context) error {
	if c.change.Empty() {
		return nil
	}
	bounded, cancel := context.WithTimeout(ctx, rulesTimeout)
	defer cancel()
	if err := client.PostJSON(bounded, c.node.Endpoint, ruleGroupsPath, c.change); err != nil {
		return err
	}
	got, err := c.scope.fetch(ctx, c.node)
	if err != nil {
		return fmt.Errorf("the change was accepted, but reading it back failed: %w", err)
	}
	left := rulestore.Diff(got, c.want)
	if !left.Empty() {
		return fmt.Errorf("the change was accepted, but %d groups differ from the directory; another client may be changing them",
			len(left.Set)+len(left.Delete))
	}
	return nil
}
