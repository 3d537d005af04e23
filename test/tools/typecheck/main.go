// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Command typecheck reports type errors in packages and their tests for the platform in GOOS and
// GOARCH. Its arguments are those of "go list". It takes seconds where cross-compilation takes
// minutes, because it skips the function bodies of dependencies and generates no code.
//
// With -forbidden as its first argument, it also reports the uses that forbidden.go lists.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// listedPackage is a package in the output of "go list".
type listedPackage struct {
	ImportPath string // A variant for a test has a suffix, as in "p [p.test]".
	Dir        string
	GoFiles    []string
	ImportMap  map[string]string
	DepOnly    bool
}

type checker struct {
	files    *token.FileSet
	listed   map[string]listedPackage
	checked  map[string]*types.Package
	findings map[string]bool // A set, because a package and its test variant share files.
	uses     *useChecker     // Nil without -forbidden.
}

type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

func main() {
	log.SetFlags(0)
	args := os.Args[1:]
	var uses *useChecker
	if len(args) > 0 && args[0] == "-forbidden" {
		args, uses = args[1:], newUseChecker(rules)
	}
	listed, err := list(args)
	if err != nil {
		log.Fatalf("go list: %v", err)
	}
	c := checker{
		files:    token.NewFileSet(),
		listed:   listed,
		checked:  map[string]*types.Package{"unsafe": types.Unsafe},
		findings: map[string]bool{},
		uses:     uses,
	}
	for id, p := range listed {
		generatedMain := strings.HasSuffix(id, ".test")
		if !p.DepOnly && !generatedMain {
			c.check(id)
		}
	}
	if uses != nil {
		for _, finding := range uses.findings() {
			c.findings[finding] = true
		}
	}
	if len(c.findings) > 0 {
		log.Fatal(strings.Join(slices.Sorted(maps.Keys(c.findings)), "\n"))
	}
}

// list returns the selected packages, their tests and all dependencies, by import path.
func list(args []string) (map[string]listedPackage, error) {
	cmd := exec.Command("go", "list", "-deps", "-test", "-json=ImportPath,Dir,GoFiles,ImportMap,DepOnly")
	cmd.Args = append(cmd.Args, args...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, err
	}
	listed := map[string]listedPackage{}
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p listedPackage
		if err := decoder.Decode(&p); err != nil {
			return nil, fmt.Errorf("decode output: %w", err)
		}
		listed[p.ImportPath] = p
	}
	return listed, nil
}

// check returns the types of a package, and records the errors in it and in its imports.
func (c *checker) check(id string) *types.Package {
	if checked, ok := c.checked[id]; ok {
		return checked
	}
	p := c.listed[id]
	config := types.Config{
		IgnoreFuncBodies: p.DepOnly,
		Sizes:            types.SizesFor("gc", build.Default.GOARCH),
		Error:            c.report,
		Importer: importerFunc(func(path string) (*types.Package, error) {
			if mapped, ok := p.ImportMap[path]; ok {
				path = mapped
			}
			return c.check(path), nil
		}),
	}
	path, _, _ := strings.Cut(id, " ")
	info := &types.Info{}
	if c.uses != nil && !p.DepOnly {
		info.Uses = map[*ast.Ident]types.Object{}
	}
	c.checked[id], _ = config.Check(path, c.files, c.parse(p), info) // Errors go to c.report.
	for name, object := range info.Uses {
		c.uses.check(path, c.files.Position(name.Pos()), object)
	}
	return c.checked[id]
}

// parse returns the files of p. It redirects blank imports to a built-in package, because they
// cannot affect types, and the service discoveries among them are more than half of all source.
func (c *checker) parse(p listedPackage) []*ast.File {
	var files []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(c.files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			c.report(err)
			continue
		}
		for _, spec := range file.Imports {
			if spec.Name != nil && spec.Name.Name == "_" {
				spec.Path.Value = `"unsafe"`
			}
		}
		files = append(files, file)
	}
	return files
}

func (c *checker) report(err error) { c.findings[err.Error()] = true }
