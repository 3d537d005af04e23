// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package layout_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// use is a mention of another package's name in a function.
type use struct {
	receiver string // The receiver's type, if function is a method.
	function string
	name     string // As in "os.Create".
}

// qualified returns the function's name, after its receiver's type if it has one.
func (u use) qualified() string { return strings.TrimPrefix(u.receiver+"."+u.function, ".") }

// uses returns the mentions of imported names that match pattern in a source file.
func uses(t *testing.T, name string, pattern *regexp.Regexp) (all []use) {
	f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
	require.NoError(t, err)
	imported := map[string]string{}
	for _, spec := range f.Imports {
		pkg := path.Base(strings.Trim(spec.Path.Value, `"`))
		if spec.Name != nil {
			imported[spec.Name.Name] = pkg
		} else {
			imported[pkg] = pkg
		}
	}
	for _, decl := range f.Decls {
		u := use{function: "(package level)"}
		if d, ok := decl.(*ast.FuncDecl); ok {
			u.function = d.Name.Name
			if d.Recv != nil {
				u.receiver = strings.TrimPrefix(types.ExprString(d.Recv.List[0].Type), "*")
			}
		}
		for n := range ast.Preorder(decl) {
			selector, ok := n.(*ast.SelectorExpr)
			if !ok {
				continue
			}
			pkg, ok := selector.X.(*ast.Ident)
			if ok && pattern.MatchString(imported[pkg.Name]+"."+selector.Sel.Name) {
				u.name = pkg.Name + "." + selector.Sel.Name
				all = append(all, u)
			}
		}
	}
	return all
}
