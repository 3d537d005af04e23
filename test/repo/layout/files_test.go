// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package layout_test

import (
	"bytes"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const header = "// Copyright The Deucalion Authors\n// SPDX-License-Identifier: Apache-2.0\n"

func TestPackageComments(t *testing.T) {
	for _, p := range packages(t) {
		names := slices.Concat(p.GoFiles, p.CgoFiles)
		if len(names) == 0 {
			names = slices.Concat(p.TestGoFiles, p.XTestGoFiles)
		}
		var documented []string
		for _, name := range names {
			f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.PackageClauseOnly|parser.ParseComments)
			if err != nil {
				t.Error(err)
				continue
			}
			if f.Doc != nil {
				documented = append(documented, name)
			}
		}
		if len(documented) != 1 {
			t.Errorf("%s: want one file with a package comment, have %d %v", p.path(), len(documented), documented)
		}
	}
}

func TestLicenseHeaders(t *testing.T) {
	for _, p := range packages(t) {
		for _, name := range p.files() {
			text, err := os.ReadFile(name)
			require.NoError(t, err)
			if !bytes.HasPrefix(text, []byte(header)) {
				t.Errorf("%s: missing license header", name)
			}
		}
	}
}

// TestReferencedTestsExist checks the test names in comments, scripts and docs. Workarounds name
// the test that guards them, and "go test -run" passes silently if a name matches nothing. A name
// may be a prefix of test names.
func TestReferencedTestsExist(t *testing.T) {
	var (
		declaration = regexp.MustCompile(`(?m)^ *func (Test\w+)\(`)
		reference   = regexp.MustCompile(`(?:^|[^\w.])(Test[A-Z]\w+)`)
		comment     = regexp.MustCompile(`(?m)(?:^|\s)// .*`)
		declared    []string
		referenced  = map[string]string{} // test name to file
	)
	require.NoError(t, filepath.WalkDir("../../..", func(name string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if slices.Contains([]string{".git", "node_modules", "testdata"}, d.Name()) && d.IsDir() {
			return filepath.SkipDir
		}
		ext := filepath.Ext(name)
		if ext != ".go" && ext != ".sh" && ext != ".md" && d.Name() != "Makefile" {
			return nil
		}
		text, err := os.ReadFile(name)
		// A page can declare a test too, as an example.
		for _, m := range declaration.FindAllSubmatch(text, -1) {
			declared = append(declared, string(m[1]))
		}
		if ext == ".go" {
			text = bytes.Join(comment.FindAll(text, -1), []byte("\n"))
		}
		for _, m := range reference.FindAllSubmatch(text, -1) {
			referenced[string(m[1])] = name
		}
		return err
	}))
	require.NotEmpty(t, referenced)
	for test, file := range referenced {
		if !slices.ContainsFunc(declared, func(name string) bool { return strings.HasPrefix(name, test) }) {
			t.Errorf("%s refers to %s, which does not exist", file, test)
		}
	}
}
