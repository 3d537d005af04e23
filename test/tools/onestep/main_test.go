// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestOnlyNewHiddenStatementsAreReported(t *testing.T) {
	t.Chdir(t.TempDir())
	mustGit := func(args ...string) {
		if _, err := git(append([]string{"-c", "user.name=test", "-c", "user.email=test@example.com"}, args...)...); err != nil {
			t.Fatal(err)
		}
	}
	// write puts the first header on line 3.
	write := func(file string, headers ...string) {
		text := "package p\nfunc f() {\n"
		for _, header := range headers {
			text += "if " + header + " {}\n"
		}
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text+"}\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	const old = "n := len(s); n > 0"
	mustGit("init", "--quiet")
	write(self)
	write("changed.go", old)
	write("before.go", old, old, old)
	write("qualified.go", old)
	mustGit("add", ".")
	mustGit("commit", "--quiet", "--message=baseline")

	mustGit("mv", "before.go", "renamed.go")
	write("changed.go", old, "s.limit = limit; s.unknown", "v, ok := m[k]; ok", "_, err = f(); err != nil", "closeErr := f(); closeErr != nil")
	write("qualified.go", "n := p.Len(s); n > 0", "n := cap(s); n > 0")
	mustGit("commit", "--quiet", "--all", "--message=change")
	write("untracked.go", "sleep(); done", "n--; n == 0", "n, err := 1, f(); err != nil", "plain")

	got, err := run(nil)
	want := strings.Fields("changed.go:4 qualified.go:4 untracked.go:3 untracked.go:4 untracked.go:5")
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("got %v, %v; want %v", got, err, want)
	}
}
