// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/alecthomas/kingpin/v2"
	"github.com/dustin/go-humanize/english"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/cmd/deucalion/ruledir"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

func rulesGetCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion rules get", "Print stored rule groups as one rule file for each namespace, "+
		"or save them in a directory for \"deucalion rules sync\". "+needsRulesAPI)
	namespace := app.Arg("namespace", "Only get this namespace.").String()
	name := app.Arg("group", "Only get this group.").String()
	dir := app.Flag("dir", "Write the files to this directory, which must be new or empty.").PlaceHolder("<dir>").String()
	scope, node, asJSON := ruleScopeFlag(app), addNodeFlags(app), cli.OutputFlag(app)
	app.Action(func(*kingpin.ParseContext) error {
		if *dir != "" && asJSON() {
			return errors.New("--dir writes YAML files, so it cannot be combined with --output=json")
		}
		return nil
	})
	return cli.Job{App: app, Node: node, Action: "getting the rule groups", Work: func(ctx context.Context) error {
		if *namespace != "" {
			*scope = append(*scope, *namespace)
		}
		groups, err := scope.fetchNamed(ctx, node, *name)
		switch {
		case err != nil:
		case asJSON():
			err = cli.PrintJSON(stdout, orEmpty(groups))
		case *dir != "":
			if err = ruledir.Write(*dir, groups); err == nil {
				fmt.Fprintf(stdout, "Wrote %s to %s.\n", english.Plural(len(groups), "group", ""), *dir)
			}
		case len(groups) == 0:
			fmt.Fprintln(stderr, "no stored rule groups")
		default:
			var files []string
			for _, list := range ruledir.ByNamespace(groups) {
				files = append(files, string(rulestore.FormatFile(list, true)))
			}
			if len(files) > 1 {
				fmt.Fprintln(stderr, "note: each namespace is a YAML document of its own; for files that you can sync, use --dir")
			}
			_, err = io.WriteString(stdout, strings.Join(files, "---\n"))
		}
		return err
	}}
}

// fetchNamed is like fetch, but returns only the groups with the given name unless that is empty. It
// fails if a namespace of the scope has none.
func (s ruleScope) fetchNamed(ctx context.Context, node *nodeFlags, name string) ([]rulestore.Group, error) {
	groups, err := s.fetch(ctx, node)
	if err != nil {
		return nil, err
	}
	for _, namespace := range s {
		id := rulestore.ID{Namespace: namespace, Name: name}
		if slices.ContainsFunc(groups, func(g rulestore.Group) bool { return id.Selects(g.ID) }) {
			continue
		}
		missing := id.String()
		if name == "" {
			missing = fmt.Sprintf("namespace %q", namespace)
		}
		return nil, fmt.Errorf("there is no stored %s; \"deucalion rules list\" shows the names", missing)
	}
	return slices.DeleteFunc(groups, func(g rulestore.Group) bool { return name != "" && g.Name != name }), nil
}
