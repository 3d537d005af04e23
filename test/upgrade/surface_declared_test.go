// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/config"
	clusterimports "github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/history/bucket"
	historyclient "github.com/deucaliondb/deucalion/history/client"
)

// declaredFields returns the JSON fields that the code can produce. A healthy node omits many of
// them, such as the progress of a catch-up or the cause of a crash.
func declaredFields(t *testing.T) map[string][]string {
	t.Helper()
	out := declaredInSource(t)
	for name, value := range map[string]any{
		"/cluster":                   new(api.ClusterStatus),
		"/admin/cluster/digest":      new(protocol.DigestReport),
		"/admin/cluster/remove_peer": new(protocol.Removal),
		"/admin/tsdb/import":         new(clusterimports.Report),
		"/admin/tsdb/partitions":     new(historyclient.History),
		"/admin/config/history":      new(config.Version),
		"/admin/config/override":     new(config.Override),
		"/admin/config/preview":      new(config.Comparison),
		"/admin/config/push":         new(config.Result),
		"/admin/tsdb/snapshots":      new(usersnapshot.Info),
		"stored inheritance":         new(rollout.InheritedRecord),
		"attribute adopting":         new(protocol.MigrationProgress),
		"attribute capacity":         new(protocol.NodeCapacity),
		"attribute catch_up":         new(protocol.CatchUpProgress),
		"attribute digest":           new(protocol.DigestStatus),
		"attribute elections":        new(protocol.Election),
		"attribute held_back":        new(protocol.QuarantinedWork),
		"attribute history":          new(protocol.HistoryStatus),
		"attribute last_end":         new(protocol.InflightCrash),
		"backup manifest":            new(backup.Backup),
		"meta.json in a bucket":      new(bucket.Meta),
	} {
		fill(reflect.ValueOf(value).Elem())
		b, err := json.Marshal(value)
		require.NoError(t, err, name)
		out["type of "+name] = jsonFields(t, b)
	}
	return out
}

// fill sets v and all its exported fields to non-zero values, so that none is omitted from its
// JSON.
func fill(v reflect.Value) {
	switch kind := v.Kind(); {
	case kind == reflect.Struct && v.Type() != reflect.TypeFor[time.Time]():
		for i := range v.NumField() {
			fill(v.Field(i))
		}
	case !v.CanSet():
	case kind == reflect.Struct:
		v.Set(reflect.ValueOf(time.Unix(1, 0)))
	case v.Type() == reflect.TypeFor[json.RawMessage]():
		v.SetBytes([]byte("null"))
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case kind == reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key)
		fill(value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case kind == reflect.String:
		v.SetString("*")
	case kind == reflect.Bool:
		v.SetBool(true)
	case v.CanInt(), v.CanUint(), v.CanFloat():
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}

// declaredInSource returns the names that reflection cannot reach: those of the node attributes in
// /api/v1/cluster, and the fields of unexported types.
func declaredInSource(t *testing.T) map[string][]string {
	t.Helper()
	packages := map[string][]*ast.File{}
	for _, top := range []string{"api", "cluster", "cmd", "history", "monitor", "server"} {
		require.NoError(t, filepath.WalkDir("../../"+top, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			packages[filepath.Dir(path)] = append(packages[filepath.Dir(path)], file)
			return err
		}))
	}
	var names []string
	for _, files := range packages {
		names = append(names, attributeNames(files)...)
	}
	slices.Sort(names)
	return map[string][]string{
		"attribute names":                 slices.Compact(names),
		"type of attribute island":        jsonNames(packages["../../cluster/protocol"], "IslandStatus"),
		"type of init.json":               jsonNames(packages["../../cmd/deucalion/provision"], "record"),
		"type of stored migration":        jsonNames(packages["../../history/migrate"], "state"),
		"type of stored migration source": jsonNames(packages["../../history/migrate"], "record"),
	}
}

// attributeNames returns the literals and constants that a package uses as names of node
// attributes and status fields.
func attributeNames(files []*ast.File) (names []string) {
	constants := map[string]ast.Expr{}
	var args []ast.Expr
	for _, file := range files {
		for node := range ast.Preorder(file) {
			switch node := node.(type) {
			case *ast.ValueSpec:
				for i, value := range node.Values {
					constants[node.Names[i].Name] = value
				}
			case *ast.CallExpr:
				if declaresAttribute(node) {
					args = append(args, node.Args[0])
				}
			}
		}
	}
	for _, arg := range args {
		if name, ok := arg.(*ast.Ident); ok {
			arg = constants[name.Name]
		}
		if literal, ok := arg.(*ast.BasicLit); ok {
			names = append(names, strings.Trim(literal.Value, `"`))
		}
	}
	return names
}

// declaresAttribute reports whether the first argument of call names a node attribute or a status
// field.
func declaresAttribute(call *ast.CallExpr) bool {
	index, ok := call.Fun.(*ast.IndexExpr)
	if !ok {
		return false
	}
	generic, ok := index.X.(*ast.Ident)
	return ok && (generic.Name == "newAttribute" || generic.Name == "newStatusField")
}

// jsonNames returns the names in the JSON tags of a struct type.
func jsonNames(files []*ast.File, typeName string) (names []string) {
	for _, file := range files {
		for node := range ast.Preorder(file) {
			spec, ok := node.(*ast.TypeSpec)
			if !ok || spec.Name.Name != typeName {
				continue
			}
			for node := range ast.Preorder(spec.Type) {
				if field, ok := node.(*ast.Field); ok && field.Tag != nil {
					tag := reflect.StructTag(strings.Trim(field.Tag.Value, "`"))
					name, _, _ := strings.Cut(tag.Get("json"), ",")
					names = append(names, name)
				}
			}
		}
	}
	return names
}
