// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Techniques that only this package may use.
const (
	initFunc       = "func init"
	linkname       = "go:linkname"
	fieldAccess    = "access to fields through reflect or unsafe.Pointer"
	globalVariable = "assignment to a package variable of Prometheus"
	tracerProvider = "SetTracerProvider"
)

// exception allows one use of a technique in the package in dir.
type exception struct{ dir, technique string }

// exceptions lists the uses that are not patches of Prometheus, each with its reason.
var exceptions = map[exception]string{
	{"api", initFunc}:                 "gRPC requires compressors to be registered during initialization",
	{"cluster/raftnode", fieldAccess}: "a workaround for hashicorp/raft that sets an exported field of a future",
	{"history/bucket", fieldAccess}:   "reads the YAML tags of the providers' configuration types, and no values",

	{"cluster/config", fieldAccess}:     "reads the exported fields of the configuration, to collect the files that it names",
	{"server/configcheck", fieldAccess}: "reads the exported fields of the configuration, to find the files that it names",
}

// Product code outside this package does not patch libraries or run at import time. Tests, the
// folder test and generated files are exempt.
func TestPatchesAreConfined(t *testing.T) {
	used := map[exception]bool{}
	walkGoFiles(t, func(name string, fset *token.FileSet, file *ast.File) {
		dir := path.Dir(name)
		if strings.HasSuffix(name, "_test.go") || strings.HasPrefix(name, "test/") || ast.IsGenerated(file) {
			return
		}
		findTechniques(file, func(pos token.Pos, technique string) {
			if dir == "internal/prompatch" && technique != initFunc {
				return
			}
			e := exception{dir, technique}
			if exceptions[e] == "" || used[e] {
				t.Errorf("%s: %s is not allowed here; add an explicit function to internal/prompatch instead", fset.Position(pos), technique)
			}
			used[e] = true
		})
	})
	for e := range exceptions {
		require.True(t, used[e], "%s no longer uses %s; remove the exception", e.dir, e.technique)
	}
}

func TestFindTechniques(t *testing.T) {
	for source, want := range map[string][]string{
		`func init() {}`:                             {initFunc},
		`func (T) init() {}`:                         nil,
		"//go:linkname f other.f\nfunc f()":          {linkname},
		`var _ = v.FieldByName("x")`:                 nil,
		`import "reflect"; var _ = v.Field(0)`:       {fieldAccess},
		`import "reflect"; var _ = reflect.TypeOf`:   nil,
		`import "unsafe"; var _ = unsafe.Pointer(p)`: {fieldAccess},
		`import "unsafe"; var _ = unsafe.String`:     nil,
		`func f() { otel.SetTracerProvider(p) }`:     {tracerProvider},
		`import p "github.com/prometheus/prometheus/promql"; func f() { p.FunctionCalls["a"] = nil }`: {globalVariable},
		`import "github.com/prometheus/prometheus/config"; func f() { config.DefaultConfig.A = 1 }`:   {globalVariable},
		`import "github.com/prometheus/prometheus/config"; func f(config T) { config.Interval = 1 }`:  nil,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p\n"+source, parser.ParseComments)
		require.NoError(t, err)
		var got []string
		findTechniques(file, func(_ token.Pos, technique string) { got = append(got, technique) })
		require.Equal(t, want, got, source)
	}
}

// Every test that a comment in this package names as a guard exists.
func TestGuardingTestsExist(t *testing.T) {
	testName := regexp.MustCompile(`\bTest[A-Z]\w+`)
	declared := map[string]bool{}
	var mentioned []string
	walkGoFiles(t, func(name string, _ *token.FileSet, file *ast.File) {
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				declared[f.Name.Name] = true
			}
		}
		if path.Dir(name) == "internal/prompatch" {
			for _, c := range file.Comments {
				mentioned = append(mentioned, testName.FindAllString(c.Text(), -1)...)
			}
		}
	})
	require.NotEmpty(t, mentioned)
	for _, name := range mentioned {
		require.True(t, declared[name], "a comment names %s, which does not exist", name)
	}
}

// The table in doc.go has a row for each file, exported function and documented patch of this
// package, and each row names a declaration of its file.
func TestTableIsComplete(t *testing.T) {
	doc, err := os.ReadFile("doc.go")
	require.NoError(t, err)
	table := map[string][]string{} // The entry points, by file.
	for _, row := range regexp.MustCompile(`(?m)^//\t(\w+\.go) +(\w+) `).FindAllStringSubmatch(string(doc), -1) {
		table[row[1]] = append(table[row[1]], row[2])
	}
	files, err := filepath.Glob("*.go")
	require.NoError(t, err)
	files = slices.DeleteFunc(files, func(name string) bool { return name == "doc.go" || strings.HasSuffix(name, "_test.go") })
	require.ElementsMatch(t, files, slices.Collect(maps.Keys(table)))
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		require.NoError(t, err)
		declared, entryPoints := declarations(file)
		require.Subset(t, table[name], entryPoints, "the table lacks an entry point of %s", name)
		require.Subset(t, declared, table[name], "%s lacks an entry point of the table", name)
	}
}

// declarations returns the names of the functions, methods and types of file. The entry points are
// the exported functions, and the declarations whose comment gives the reason for a patch.
func declarations(file *ast.File) (all, entryPoints []string) {
	add := func(name string, doc *ast.CommentGroup, isExportedFunc bool) {
		all = append(all, name)
		if isExportedFunc || strings.Contains(doc.Text(), "\nWhy: ") {
			entryPoints = append(entryPoints, name)
		}
	}
	for _, decl := range file.Decls {
		switch d := decl.(type) {
		case *ast.FuncDecl:
			add(d.Name.Name, d.Doc, d.Recv == nil && d.Name.IsExported())
		case *ast.GenDecl:
			if d.Tok == token.TYPE {
				add(d.Specs[0].(*ast.TypeSpec).Name.Name, d.Doc, false)
			}
		}
	}
	return all, entryPoints
}

// walkGoFiles parses every Go file of the repository, regardless of build tags. Names are relative
// to the repository's root.
func walkGoFiles(t *testing.T, visit func(name string, fset *token.FileSet, file *ast.File)) {
	root := os.DirFS("../..")
	require.NoError(t, fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && (entry.Name()[0] == '.' || entry.Name() == "testdata" || entry.Name() == "node_modules"):
			return fs.SkipDir
		case entry.IsDir() || path.Ext(name) != ".go":
			return nil
		}
		source, err := fs.ReadFile(root, name)
		if err != nil {
			return err
		}
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, name, source, parser.ParseComments)
		if err == nil {
			visit(name, fset, file)
		}
		return err
	}))
}

// reflectFieldAccessors are the functions and methods of package reflect that reach struct fields.
var reflectFieldAccessors = []string{
	"Field", "Fields", "FieldByIndex", "FieldByIndexErr", "FieldByName", "FieldByNameFunc", "NewAt", "UnsafeAddr", "UnsafePointer",
}

// findTechniques calls report for every use of a restricted technique in file.
func findTechniques(file *ast.File, report func(pos token.Pos, technique string)) {
	imports := map[string]string{} // Import paths by local name.
	usesReflect := false
	for _, spec := range file.Imports {
		importPath, _ := strconv.Unquote(spec.Path.Value)
		name := path.Base(importPath)
		if spec.Name != nil {
			name = spec.Name.Name
		}
		imports[name] = importPath
		usesReflect = usesReflect || importPath == "reflect"
	}
	for _, group := range file.Comments {
		for _, c := range group.List {
			if strings.HasPrefix(c.Text, "//go:linkname") {
				report(c.Pos(), linkname)
			}
		}
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.FuncDecl:
			if n.Recv == nil && n.Name.Name == "init" {
				report(n.Pos(), initFunc)
			}
		case *ast.SelectorExpr:
			switch name := n.Sel.Name; {
			case usesReflect && slices.Contains(reflectFieldAccessors, name), name == "Pointer" && imports[qualifier(n)] == "unsafe":
				report(n.Pos(), fieldAccess)
			case name == "SetTracerProvider":
				report(n.Pos(), tracerProvider)
			}
		case *ast.AssignStmt:
			for _, target := range n.Lhs {
				if strings.HasPrefix(imports[qualifier(target)], "github.com/prometheus/prometheus/") {
					report(target.Pos(), globalVariable)
				}
			}
		}
		return true
	})
}

// qualifier returns pkg for an expression such as pkg.Var, pkg.Var.Field or pkg.Var[key]. It
// returns "" if the expression starts with a name that is declared in the same file.
func qualifier(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.SelectorExpr:
		return qualifier(e.X)
	case *ast.IndexExpr:
		return qualifier(e.X)
	case *ast.StarExpr:
		return qualifier(e.X)
	case *ast.Ident:
		if e.Obj == nil {
			return e.Name
		}
	}
	return ""
}
