// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package mutation

import (
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
)

// bugEnv is the environment variable in which a patched program receives the name of its bug.
const bugEnv = "DEUCALION_INJECTED_BUG"

// selectorSource is the format of the file that is added to each patched package.
const selectorSource = `package %s

import "os"

var injectedBug = os.Getenv(%q)
`

// patch replaces a text that occurs exactly once in a file. In the new text, BUG is a Boolean
// expression that reports whether the patch's bug is enabled.
type patch struct{ file, old, new string }

// insertBefore returns a patch that inserts code before a statement or declaration.
func insertBefore(file, anchor, code string) patch {
	return patch{file, anchor, code + "\n" + anchor}
}

// omit returns a patch that skips a statement.
func omit(file, statement string) patch {
	return patch{file, statement, "if !BUG { " + statement + " }"}
}

// patchedFiles returns the contents of the files that the bugs change or add, by their path.
func patchedFiles(source fs.FS, bugs []bug) (map[string]string, error) {
	files := map[string]string{}
	for _, b := range bugs {
		for _, p := range b.patches {
			if err := p.apply(source, files, b.name); err != nil {
				return nil, fmt.Errorf("bug %s: %w", b.name, err)
			}
		}
	}
	return files, nil
}

func (p patch) apply(source fs.FS, files map[string]string, bugName string) error {
	text, ok := files[p.file]
	if !ok {
		original, err := fs.ReadFile(source, p.file)
		if err != nil {
			return err
		}
		text = string(original)
	}
	count := strings.Count(text, p.old)
	if count != 1 {
		return fmt.Errorf("%s contains %q %d times instead of once; adapt the patch in bugs_test.go", p.file, p.old, count)
	}
	enabled := fmt.Sprintf("(injectedBug == %q)", bugName)
	text = strings.Replace(text, p.old, strings.ReplaceAll(p.new, "BUG", enabled), 1)
	syntax, err := parser.ParseFile(token.NewFileSet(), p.file, text, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	files[p.file] = text
	files[path.Join(path.Dir(p.file), "injected_bug.go")] = fmt.Sprintf(selectorSource, syntax.Name.Name, bugEnv)
	return nil
}

func repository(t *testing.T) string {
	t.Helper()
	root, err := framework.Root()
	require.NoError(t, err)
	return root
}

func TestPatchesApply(t *testing.T) {
	_, err := patchedFiles(os.DirFS(repository(t)), bugs)
	require.NoError(t, err)
}

func TestPatchedFiles(t *testing.T) {
	source := fstest.MapFS{"p/p.go": {Data: []byte("package p; func f() { a(); b() }")}}
	files, err := patchedFiles(source, []bug{
		{name: "x", patches: []patch{omit("p/p.go", "a()")}},
		{name: "y", patches: []patch{{"p/p.go", "b()", "b(BUG)"}}},
	})
	require.NoError(t, err)
	require.Equal(t, `package p; func f() { if !(injectedBug == "x") { a() }; b((injectedBug == "y")) }`, files["p/p.go"])
	require.Contains(t, files["p/injected_bug.go"], "package p\n")

	for want, p := range map[string]patch{
		"0 times":        omit("p/p.go", "c()"),
		"3 times":        omit("p/p.go", "()"),
		"does not exist": omit("p/q.go", "a()"),
		"expected '}'":   {"p/p.go", "a()", "if BUG {"},
	} {
		_, err := patchedFiles(source, []bug{{name: "x", patches: []patch{p}}})
		require.ErrorContains(t, err, want)
	}
}
