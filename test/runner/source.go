// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"go/ast"
	gobuild "go/build"
	"go/doc"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// A test is a top-level test, fuzz test or example with output.
type test struct {
	name string
	pkg  string // The import path.
	// These paths are relative to the repository.
	module, dir, file string
}

var (
	testName   = regexp.MustCompile(`^(Test|Fuzz)($|[^a-z])`)
	modulePath = regexp.MustCompile(`(?m)^module\s+(\S+)`)
)

// findTests returns the tests in a module and in the modules below it, whatever their build tags.
func findTests(module string) ([]test, error) {
	goMod, err := os.ReadFile(path.Join(module, "go.mod"))
	if err != nil {
		return nil, err
	}
	match := modulePath.FindSubmatch(goMod)
	if match == nil {
		return nil, fmt.Errorf("%s/go.mod names no module", module)
	}
	var tests []test
	err = filepath.WalkDir(module, func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || file == module:
			return err
		case d.IsDir() && ignored(file):
			return filepath.SkipDir
		case d.IsDir() && exists(path.Join(file, "go.mod")):
			nested, err := findTests(file)
			if err != nil {
				return err
			}
			tests = append(tests, nested...)
			return filepath.SkipDir
		case !strings.HasSuffix(file, "_test.go") || ignored(file):
			return nil
		}
		names, err := testsIn(file)
		pkg := path.Join(string(match[1]), path.Dir(strings.TrimPrefix(file, module+"/")))
		for _, name := range names {
			tests = append(tests, test{name: name, pkg: pkg, module: module, dir: path.Dir(file), file: file})
		}
		return err
	})
	return tests, err
}

// ignored reports whether a path is build output, or is ignored by the go command.
func ignored(file string) bool {
	name := path.Base(file)
	return slices.Contains([]string{"bin", "data", "dist"}, file) ||
		name == "testdata" || name == "node_modules" || name[0] == '.' || name[0] == '_'
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

func testsIn(file string) ([]string, error) {
	f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, d := range f.Decls {
		fn, ok := d.(*ast.FuncDecl)
		if ok && fn.Recv == nil && testName.MatchString(fn.Name.Name) && fn.Name.Name != "TestMain" {
			names = append(names, fn.Name.Name)
		}
	}
	for _, e := range doc.Examples(f) {
		if e.Output != "" || e.EmptyOutput {
			names = append(names, "Example"+e.Name)
		}
	}
	return names, nil
}

// includes reports whether the build compiles a file for an operating system.
func (b build) includes(file, goos string) bool {
	c := gobuild.Default
	c.GOOS, c.CgoEnabled, c.BuildTags = goos, b.race, strings.Split(b.tags, ",")
	if b.race {
		c.BuildTags = append(c.BuildTags, "race")
	}
	ok, err := c.MatchFile(path.Split(file))
	return ok || err != nil // The compiler reports a malformed constraint.
}
