// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"sigs.k8s.io/yaml"

	"github.com/deucaliondb/deucalion/cluster/peers"
)

// jsonSchema is the subset of JSON Schema that openapi.yaml uses for /cluster.
type jsonSchema struct {
	Type                 any // A string, or a type followed by "null".
	Format, Description  string
	Enum                 []any
	Required             []string
	Properties           map[string]*jsonSchema
	Items                *jsonSchema
	AdditionalProperties *jsonSchema
}

func (s *jsonSchema) baseType() any {
	if types, ok := s.Type.([]any); ok {
		return types[0]
	}
	return s.Type
}

// clusterSpec returns the schema and the example of the /cluster response.
func clusterSpec(t *testing.T) (*jsonSchema, json.RawMessage) {
	t.Helper()
	var paths map[string]map[string]struct {
		Responses map[string]struct {
			Content map[string]struct {
				Schema  *jsonSchema
				Example json.RawMessage
			}
		}
	}
	b, err := yaml.YAMLToJSONStrict(ownPaths)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(b, &paths))
	content := paths["/cluster"]["get"].Responses["200"].Content["application/json"]
	require.NotNil(t, content.Schema)
	return content.Schema, content.Example
}

// jsonFields returns the fields that encoding/json encodes for a struct type, by JSON name.
func jsonFields(typ reflect.Type) map[string]reflect.StructField {
	fields := map[string]reflect.StructField{}
	for _, f := range reflect.VisibleFields(typ) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); f.IsExported() && !f.Anonymous && name != "-" {
			fields[name] = f
		}
	}
	return fields
}

// requireSchemaOfType fails unless s describes exactly the JSON encoding of typ.
func requireSchemaOfType(t *testing.T, path string, s *jsonSchema, typ reflect.Type) {
	t.Helper()
	require.NotNil(t, s, "%s has no schema", path)
	if typ.Kind() == reflect.Pointer {
		typ = typ.Elem()
	}
	if strings.HasPrefix(typ.Name(), "reported[") {
		typ = typ.Field(0).Type
	}
	var want string
	switch zero := reflect.Zero(typ); {
	case typ == reflect.TypeFor[time.Time]():
		want = "string"
		require.Equal(t, "date-time", s.Format, path)
	case typ.Kind() == reflect.Struct:
		want = "object"
		requireSchemaOfStruct(t, path, s, typ)
	case typ.Kind() == reflect.Map:
		want = "object"
		requireSchemaOfType(t, path+".*", s.AdditionalProperties, typ.Elem())
	case typ.Kind() == reflect.Slice:
		want = "array"
		requireSchemaOfType(t, path+"[]", s.Items, typ.Elem())
	case typ.Kind() == reflect.String:
		want = "string"
	case typ.Kind() == reflect.Bool:
		want = "boolean"
	case zero.CanInt(), zero.CanUint():
		want = "integer"
	case zero.CanFloat():
		want = "number"
	}
	require.Equal(t, want, s.baseType(), "type of %s", path)
}

func requireSchemaOfStruct(t *testing.T, path string, s *jsonSchema, typ reflect.Type) {
	t.Helper()
	fields := jsonFields(typ)
	require.Equal(t, slices.Sorted(maps.Keys(fields)), slices.Sorted(maps.Keys(s.Properties)), "properties of %s", path)
	var required []string
	for name, f := range fields {
		tag, fieldType := f.Tag.Get("json"), f.Type
		if !strings.Contains(tag, ",omit") {
			required = append(required, name)
		}
		if strings.HasSuffix(tag, ",string") {
			fieldType = reflect.TypeFor[string]()
		}
		require.NotEmpty(t, s.Properties[name].Description, "%s.%s has no description", path, name)
		requireSchemaOfType(t, path+"."+name, s.Properties[name], fieldType)
	}
	require.ElementsMatch(t, required, s.Required, "required properties of %s", path)
}

func TestClusterSchemaMatchesStruct(t *testing.T) {
	schema, _ := clusterSpec(t)
	requireSchemaOfType(t, "data", schema.Properties["data"], reflect.TypeFor[clusterResponse]())
}

// requireValid fails unless the decoded JSON value conforms to s and has no undocumented
// properties.
func requireValid(t *testing.T, path string, s *jsonSchema, value any) {
	t.Helper()
	require.NotNil(t, s, "%s is not in the schema", path)
	if s.Enum != nil {
		require.Contains(t, s.Enum, value, path)
	}
	switch v := value.(type) {
	case map[string]any:
		require.Equal(t, "object", s.baseType(), path)
		require.Subset(t, slices.Collect(maps.Keys(v)), s.Required, path)
		for name, x := range v {
			if s.Properties == nil {
				requireValid(t, path+"."+name, s.AdditionalProperties, x)
			} else {
				requireValid(t, path+"."+name, s.Properties[name], x)
			}
		}
	case []any:
		require.Equal(t, "array", s.baseType(), path)
		for _, x := range v {
			requireValid(t, path+"[]", s.Items, x)
		}
	case string:
		require.Equal(t, "string", s.baseType(), path)
	case bool:
		require.Equal(t, "boolean", s.baseType(), path)
	default:
		require.Contains(t, []any{"integer", "number"}, s.baseType(), path)
	}
}

func TestClusterExampleMatchesSchema(t *testing.T) {
	schema, example := clusterSpec(t)
	var value any
	require.NoError(t, json.Unmarshal(example, &value))
	requireValid(t, "example", schema, value)
}

// parseSources parses the non-test files below the given top-level directories, by package name.
func parseSources(t *testing.T, dirs ...string) map[string][]*ast.File {
	t.Helper()
	packages := map[string][]*ast.File{}
	for _, dir := range dirs {
		require.NoError(t, filepath.WalkDir(filepath.Join("..", dir), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err == nil {
				packages[file.Name.Name] = append(packages[file.Name.Name], file)
			}
			return err
		}))
	}
	return packages
}

// declaration returns the value of a package-level constant or the definition of a type, or nil.
func declaration(files []*ast.File, name string) ast.Expr {
	for _, file := range files {
		for node := range ast.Preorder(file) {
			switch spec := node.(type) {
			case *ast.TypeSpec:
				if spec.Name.Name == name {
					return spec.Type
				}
			case *ast.ValueSpec:
				if len(spec.Values) == 1 && spec.Names[0].Name == name {
					return spec.Values[0]
				}
			}
		}
	}
	return nil
}

// attributeDeclaration returns the name and the type argument if node is a call of newAttribute or
// newStatusField in package protocol. files are the files of its package.
func attributeDeclaration(files []*ast.File, node ast.Node) (name string, typ ast.Expr) {
	call, ok := node.(*ast.CallExpr)
	if !ok {
		return "", nil
	}
	instance, ok := call.Fun.(*ast.IndexExpr)
	if !ok || !slices.Contains([]string{"newAttribute", "newStatusField"}, types.ExprString(instance.X)) {
		return "", nil
	}
	arg := call.Args[0]
	if constant, ok := arg.(*ast.Ident); ok {
		arg = declaration(files, constant.Name)
	}
	return strings.Trim(types.ExprString(arg), `"`), instance.Index
}

// Every attribute and status field that package protocol declares must be in the schema, with the same
// JSON fields. The test reads the source, because package protocol does not export a list.
func TestClusterSchemaCoversAttributes(t *testing.T) {
	schema, _ := clusterSpec(t)
	documented := schema.Properties["data"].Properties["nodes"].Items.Properties
	packages := parseSources(t, "cluster", "fsm", "internal/memory")
	var compared []string
	for pkg, files := range packages {
		for _, file := range files {
			for node := range ast.Preorder(file) {
				name, typ := attributeDeclaration(files, node)
				if typ == nil {
					continue
				}
				s := documented[name]
				require.NotNil(t, s, "add the attribute %q of package %s to nodeStatus and openapi.yaml", name, pkg)
				if s.Items != nil {
					s = s.Items
				}
				typePkg, typeName, qualified := strings.Cut(strings.TrimLeft(types.ExprString(typ), "[]*"), ".")
				if !qualified {
					typePkg, typeName = pkg, typePkg
				}
				if st, ok := declaration(packages[typePkg], typeName).(*ast.StructType); ok {
					require.ElementsMatch(t, taggedNames(st), slices.Collect(maps.Keys(s.Properties)), "fields of attribute %q", name)
					compared = append(compared, name)
				}
			}
		}
	}
	require.Subset(t, compared, []string{"settings", "settings_differences", "capacity"}, "the source scan missed known attributes")
}

// taggedNames returns the names in the JSON tags of a struct.
func taggedNames(st *ast.StructType) (names []string) {
	for _, f := range st.Fields.List {
		if f.Tag != nil {
			name, _, _ := strings.Cut(reflect.StructTag(strings.Trim(f.Tag.Value, "`")).Get("json"), ",")
			names = append(names, name)
		}
	}
	return names
}

func marshalNode(t *testing.T, s peers.Status) (text string, warnings []string) {
	t.Helper()
	node, warnings := newNodeStatus(s)
	b, err := json.Marshal(node)
	require.NoError(t, err)
	return string(b), warnings
}

// Clients decode a node into peers.Status, so nodeStatus must have the same encoding. The test
// gives each fixed field a distinct value and sets every attribute in turn.
func TestNodeStatusEncodesLikePeersStatus(t *testing.T) {
	var s peers.Status
	for i, f := range reflect.VisibleFields(reflect.TypeOf(s)) {
		switch v := reflect.ValueOf(&s).Elem().FieldByIndex(f.Index); {
		case !v.CanSet():
		case v.Kind() == reflect.String:
			v.SetString(f.Name)
		case v.Kind() == reflect.Bool:
			v.SetBool(true)
		case v.CanInt(), v.CanUint(), v.CanFloat():
			v.Set(reflect.ValueOf(i).Convert(v.Type()))
		}
	}
	s.Voters = []string{"n1"}
	for name, f := range jsonFields(reflect.TypeFor[nodeStatus]()) {
		if f.Type.Kind() != reflect.Pointer {
			continue
		}
		value, err := json.Marshal(reflect.Zero(f.Type.Elem().Field(0).Type).Interface())
		require.NoError(t, err)
		s.Told = map[string]json.RawMessage{name: value}
		node, _ := newNodeStatus(s)
		require.False(t, reflect.ValueOf(node).FieldByIndex(f.Index).IsNil(), "newNodeStatus does not decode %q", name)

		want, err := json.Marshal(s)
		require.NoError(t, err)
		got, warnings := marshalNode(t, s)
		require.Equal(t, string(want), got)
		require.Empty(t, warnings)
	}
}

func TestNodeStatusOfNewerVersion(t *testing.T) {
	s := peers.Status{ID: "n2", Report: peers.Report{Told: map[string]json.RawMessage{
		"new_attribute": []byte(`{"a":[1]}`),
		"capacity":      []byte(`{"series":5,"new_field":true}`),
		"blocks_bytes":  []byte(`"5 GiB"`),
	}}}
	got, warnings := marshalNode(t, s)
	require.True(t, json.Valid([]byte(got)))
	require.Contains(t, got, `"new_attribute":{"a":[1]}`)
	require.Contains(t, got, `"capacity":{"series":5,"new_field":true}`)
	require.NotContains(t, got, "blocks_bytes")
	require.Len(t, warnings, 1)
	require.Contains(t, warnings[0], `node n2: decode node attribute "blocks_bytes"`)
	require.Len(t, s.Told, 3, "the report must not be modified")
}
