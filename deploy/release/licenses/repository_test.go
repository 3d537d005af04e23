// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package licenses

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	gplText = `This program is free software: you can redistribute it and/or modify it under the terms of
the GNU General Public License as published by the Free Software Foundation, either version 3 of
the License, or (at your option) any later version.

This program is distributed in the hope that it will be useful, but WITHOUT ANY WARRANTY; without
even the implied warranty of MERCHANTABILITY or FITNESS FOR A PARTICULAR PURPOSE. See the GNU
General Public License for more details.

You should have received a copy of the GNU General Public License along with this program. If not,
see <https://www.gnu.org/licenses/>.`
	buslHeader = "Business Source\nLicense 1.1. On the change date, these terms apply:\n"
)

var agplText = strings.NewReplacer("GNU General", "GNU Affero General", "GNU\nGeneral", "GNU Affero General").Replace(gplText)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError checks that err contains want, or that it is nil if want is empty.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("got the error %v, want %q", err, want)
	}
}

// repository returns a work tree with files, and with a nested module that can import the module
// example.com/dep from the ignored directory dep.
func repository(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	write := func(name, text string) {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755))
		must(t, os.WriteFile(filepath.Join(root, name), []byte(text), 0o644))
	}
	write(".gitignore", "/dep\n")
	write("dep/go.mod", "module example.com/dep\n")
	write("dep/sub/sub.go", "package sub\n")
	write("dep/cmd/main.go", "package main\n")
	write("nested/go.mod", nestedModule)
	write("nested/doc.go", "package nested\n")
	for name, text := range files {
		write(name, text)
	}
	_, err := output(root, nil, "git", "init")
	must(t, err)
	return root
}

const (
	nestedModule = "module example.com/nested\ngo 1.24\nrequire example.com/dep v1.0.0\nreplace example.com/dep => ../dep\n"
	importer     = "package nested\nimport _ \"example.com/dep/sub\"\n"
)

func TestCheckClassifiesModules(t *testing.T) {
	for name, c := range map[string]struct {
		files map[string]string
		want  string
	}{
		"MPL":                 {map[string]string{"dep/LICENSE": mplText}, ""},
		"GPL":                 {map[string]string{"dep/COPYING": gplText}, "is GPL-3.0"},
		"AGPL":                {map[string]string{"dep/LICENSE.md": agplText}, "is AGPL-3.0"},
		"BUSL":                {map[string]string{"dep/LICENSE": buslHeader + mplText}, "is BUSL-1.1"},
		"missing":             {map[string]string{}, "is unknown"},
		"proprietary":         {map[string]string{"dep/LICENSE": "All rights reserved."}, "is unknown"},
		"only a subdirectory": {map[string]string{"dep/sub/LICENSE": mplText}, "is unknown"},
		"nested GPL":          {map[string]string{"dep/LICENSE": mplText, "dep/sub/LICENSE": gplText}, "is GPL-3.0"},
		"GPL not compiled":    {map[string]string{"dep/LICENSE": mplText, "dep/cmd/LICENSE": gplText}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c.files["nested/use.go"] = importer
			_, err := policy{}.checkRepository(repository(t, c.files))
			wantError(t, err, c.want)
		})
	}
}

func TestCheckFindsEveryDependency(t *testing.T) {
	const lock = `{"packages": {"": {}, "node_modules/a/node_modules/@b/c": {"version": "1.0.0"}}}`
	for name, c := range map[string]struct{ file, text, want string }{
		"test":        {"nested/use_test.go", importer, "nested/go.mod: ../dep: the license"},
		"build tag":   {"nested/use.go", "//go:build slow\n\n" + importer, "the license"},
		"negated tag": {"nested/use.go", "//go:build !slow\n\n" + importer, "the license"},
		"macOS":       {"nested/use_darwin.go", importer, "the license"},
		"tool":        {"nested/go.mod", nestedModule + "tool example.com/dep/cmd\n", "the license"},
		"program":     {"nested/use.go", strings.Replace(importer, "sub", "cmd", 1), "the license"},
		"npm":         {"web/package-lock.json", lock, "@b/c 1.0.0: the license is unknown"},
		"unavailable": {"nested/use.go", strings.Replace(importer, "sub", "absent", 1), "find package"},
		"unused":      {"nested/use.go", "package nested\n", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("GOPROXY", "off")
			_, err := policy{}.checkRepository(repository(t, map[string]string{c.file: c.text}))
			wantError(t, err, c.want)
		})
	}
}

func TestExpressions(t *testing.T) {
	for expression, want := range map[string]string{
		"(MIT OR GPL-3.0-only)":         "",
		"MIT AND ISC":                   "",
		"(MIT AND GPL-3.0-only)":        "GPL",
		"(MIT OR ISC) AND GPL-3.0-only": "GPL",
		"SEE LICENSE IN EULA":           "EULA",
	} {
		wantError(t, policy{}.check(Component{Licenses: []string{expression}}), want)
	}
}

func TestExceptions(t *testing.T) {
	for _, c := range []struct {
		found     string
		exception exception
		want      string
	}{
		{"GPL-2.0", exception{"dep v1", "GPL-2.0", "only a test runs it"}, ""},
		{unknown, exception{"dep v1", "MIT", "the text is reworded"}, ""},
		{"GPL-2.0", exception{"dep v1", "GPL-2.0", " "}, "no reason"},
		{"GPL-2.0", exception{"dep v0", "GPL-2.0", "an older version"}, "unused"},
		{"AGPL-3.0", exception{"dep v1", "AGPL-3.0", "only a test runs it"}, "never accepted"},
		{"BUSL-1.1", exception{"dep v1", "BUSL-1.1", "only a test runs it"}, "never accepted"},
		{unknown, exception{"dep v1", unknown, "only a test runs it"}, "never accepted"},
	} {
		p, dep := policy{c.exception}, Component{Name: "dep", Version: "v1", Licenses: []string{c.found}}
		wantError(t, p.validate([]Component{dep}), c.want)
		if accepted := p.check(dep) == nil; accepted != (c.want == "") {
			t.Errorf("%v: accepted is %t", c, accepted)
		}
	}
	agpl := Component{Name: "dep", Version: "v1", Licenses: []string{"AGPL-3.0"}}
	wantError(t, policy{{"dep v1", "MIT", "mislabelled"}}.check(agpl), "AGPL")
}
