// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/printer"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// stress returns jobs that repeat the changed tests, or those that o.run names. Each test runs as in
// its first job of "make test-all", but for its own default length.
func stress(ctx context.Context, o options, tests []test) ([]group, error) {
	if lost := orphans(slices.Concat(lint, groups), tests); len(lost) > 0 {
		return nil, errNoJob(lost[0])
	}
	if o.run == "" {
		var err error
		if tests, err = changedTests(ctx, o.base, tests); err != nil {
			return nil, err
		}
		if len(tests) == 0 {
			return nil, fmt.Errorf("no Go test has changed since %s; set BASE to another commit, or name tests with RUN", o.base)
		}
	}
	all := group{target: "stress", about: fmt.Sprintf("each test %d times", o.count), jobs: jobsOf(slices.Concat(lint, groups))}
	plan, err := selectTests([]group{all}, o, tests)
	if err != nil {
		return nil, err
	}
	var taken []test
	plan = mapJobs(plan, func(j job) (job, bool) {
		j.tests = slices.DeleteFunc(j.tests, func(t test) bool { return slices.Contains(taken, t) })
		taken = append(taken, j.tests...)
		j.only, j.count, j.runs, j.duration, j.timeout = ".*", o.count, o.runs, o.duration, longTimeout
		return j, len(j.tests) > 0
	})
	if len(plan) == 0 {
		return nil, errors.New("there is no Go test to repeat on this system")
	}
	for _, t := range taken {
		fmt.Println(t.file, t.name)
	}
	return plan, nil
}

// changedTests returns the tests that differ from the commit at which HEAD left base, or that use a
// helper in their package's test files that does. Uncommitted changes count.
func changedTests(ctx context.Context, base string, tests []test) ([]test, error) {
	commit, err := git(ctx, "merge-base", "--", base, "HEAD")
	if err != nil {
		return nil, fmt.Errorf("BASE: %w", err)
	}
	commit = strings.TrimSpace(commit)
	edited, err := gitFiles(ctx, "diff", "--name-only", "--diff-filter=d", commit, "--", "*_test.go")
	if err != nil {
		return nil, err
	}
	added, err := gitFiles(ctx, "ls-files", "--others", "--exclude-standard", "--", "*_test.go")
	if err != nil {
		return nil, err
	}

	changed := map[string]map[string]bool{} // The declared names, by directory.
	for _, file := range slices.Concat(edited, added) {
		oldText, _ := git(ctx, "show", commit+":"+file) // It is empty for a new file.
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		dir, old := path.Dir(file), declarations(oldText)
		if changed[dir] == nil {
			changed[dir] = map[string]bool{}
		}
		for _, d := range declarations(string(text)) {
			if !slices.ContainsFunc(old, func(o declaration) bool { return o.code == d.code }) {
				changed[dir][d.name] = true
			}
		}
	}
	for dir, names := range changed {
		if err := addUsers(dir, names); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(slices.Clone(tests), func(t test) bool {
		return !changed[t.dir][t.name] && !changed[t.dir]["TestMain"]
	}), nil
}

// addUsers adds to names all declarations in the test files of dir that use one of them, directly
// or not. It compares identifiers without resolving them, so it may add too many.
func addUsers(dir string, names map[string]bool) error {
	files, err := filepath.Glob(path.Join(dir, "*_test.go"))
	if err != nil {
		return err
	}
	var all []declaration
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		all = append(all, declarations(string(text))...)
	}
	for before := -1; before != len(names); {
		before = len(names)
		for _, d := range all {
			if slices.ContainsFunc(d.uses, func(name string) bool { return names[name] }) {
				names[d.name] = true
			}
		}
	}
	return nil
}

// A declaration is a top-level function, method, type, constant or variable.
type declaration struct {
	name string
	code string // Without comments and layout.
	uses []string
}

// declarations returns nothing for a text that does not parse.
func declarations(text string) []declaration {
	f, err := parser.ParseFile(token.NewFileSet(), "", text, parser.SkipObjectResolution)
	if err != nil {
		return nil
	}
	var out []declaration
	ast.Inspect(f, func(node ast.Node) bool {
		var names []*ast.Ident
		switch n := node.(type) {
		case *ast.FuncDecl:
			names = append(names, n.Name)
		case *ast.TypeSpec:
			names = append(names, n.Name)
		case *ast.ValueSpec:
			names = n.Names
		default:
			return true
		}
		var code strings.Builder
		_ = printer.Fprint(&code, token.NewFileSet(), node) // A Builder never fails.
		var uses []string
		for n := range ast.Preorder(node) {
			if id, ok := n.(*ast.Ident); ok && id.Name != "_" {
				uses = append(uses, id.Name)
			}
		}
		for _, id := range names {
			out = append(out, declaration{name: id.Name, code: code.String(), uses: uses})
		}
		return false
	})
	return out
}
