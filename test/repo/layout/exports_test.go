// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package layout_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestExportedFunctionsAreUsed keeps the interface of each package to what other packages need.
// Their tests count as users, and so does a package's own external test package. Methods are left
// out, because they may implement an interface.
func TestExportedFunctionsAreUsed(t *testing.T) {
	var exported []string
	used := map[string]bool{}
	for _, p := range packages(t) {
		for _, name := range p.files() {
			f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments|parser.SkipObjectResolution)
			require.NoError(t, err)
			addImportedNames(used, f)
			isTest := strings.HasPrefix(p.path(), "test/") || strings.HasSuffix(name, "_test.go")
			if !isTest && !ast.IsGenerated(f) {
				exported = append(exported, exportedFunctions(p, f)...)
			}
		}
	}
	require.NotEmpty(t, exported)
	for _, function := range exported {
		if !used[function] {
			t.Errorf("no other package uses %s; unexport it", function)
		}
	}
}

// exportedFunctions returns the exported functions of f, each after the import path of p.
func exportedFunctions(p pkg, f *ast.File) (names []string) {
	for _, decl := range f.Decls {
		d, ok := decl.(*ast.FuncDecl)
		if ok && d.Recv == nil && d.Name.IsExported() {
			names = append(names, p.ImportPath+"."+d.Name.Name)
		}
	}
	return names
}

// addImportedNames adds the names that f uses from other packages, each after its import path.
func addImportedNames(names map[string]bool, f *ast.File) {
	paths := map[string]string{}
	for _, spec := range f.Imports {
		importPath := strings.Trim(spec.Path.Value, `"`)
		name := path.Base(importPath)
		if spec.Name != nil {
			name = spec.Name.Name
		}
		paths[name] = importPath
	}
	for n := range ast.Preorder(f) {
		selector, ok := n.(*ast.SelectorExpr)
		if !ok {
			continue
		}
		qualifier, ok := selector.X.(*ast.Ident)
		if ok && paths[qualifier.Name] != "" {
			names[paths[qualifier.Name]+"."+selector.Sel.Name] = true
		}
	}
}
