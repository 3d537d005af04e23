// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestForbiddenUses(t *testing.T) {
	const (
		library = "package lib; type List []int; func (List) Add() {}; func Open() {}; type Writer struct{}"
		uses    = `package p; import renamed "lib"; type wrapper struct{ renamed.List }
			func f(w wrapper) { w.Add(); open := renamed.Open; open(); _ = renamed.Writer{} }`
		lookalikes = "package p; type List []int; func (List) Add() {}; func Open() { List{}.Add(); Open() }"
	)
	c := checker{
		files: token.NewFileSet(), listed: map[string]listedPackage{}, checked: map[string]*types.Package{}, findings: map[string]bool{},
		uses: newUseChecker([]rule{
			{"(lib.List).Add", "Add", []string{"wrapper", "other"}},
			{"lib.Open", "Open", []string{"wrapper"}},
			{"lib.Writer", "Writer", []string{"wrapper"}},
		}),
	}
	root := t.TempDir()
	for path, source := range map[string]string{
		"lib": library, module + "product": uses, module + "wrapper": uses, module + "test/suite": uses, module + "other": lookalikes,
	} {
		name := filepath.Base(path) + ".go"
		if err := os.WriteFile(filepath.Join(root, name), []byte(source), 0o666); err != nil {
			t.Fatal(err)
		}
		c.listed[path] = listedPackage{Dir: root, GoFiles: []string{name}}
	}
	for path := range c.listed {
		c.check(path)
	}
	var got []string
	for _, finding := range c.uses.findings() {
		got = append(got, strings.TrimPrefix(finding, root+"/"))
	}
	want := []string{
		"product.go:2:26: (lib.List).Add can crash the process; use Add",
		"product.go:2:49: lib.Open can crash the process; use Open",
		"product.go:2:75: lib.Writer can crash the process; use Writer",
		"other no longer uses (lib.List).Add; update test/tools/typecheck/forbidden.go",
	}
	if len(c.findings) > 0 || !slices.Equal(want, got) {
		t.Errorf("got %q and the type errors %v, want %q", got, c.findings, want)
	}
}
