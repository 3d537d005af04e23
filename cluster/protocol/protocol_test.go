// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"cmp"
	"encoding"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/transport"
)

var update = flag.Bool("update", false, "Rewrite "+pinnedFile+".")

const (
	pinnedFile   = "testdata/protocol.txt"
	pinnedHeader = `# The names and JSON shapes of the protocol between nodes. A released line must not change.
# After an addition, run: go test ./cluster/protocol -update
#
# "name?" is omitted if it is empty, and "quoted" marks a number in a string. A duration is in
# nanoseconds, a time is in RFC 3339 format, and bytes are in Base64.
`
)

func TestProtocolIsPinned(t *testing.T) {
	sorted := slices.SortedFunc(slices.Values(declarations), func(a, b declaration) int {
		return cmp.Or(cmp.Compare(strings.ToLower(a.kind), strings.ToLower(b.kind)), cmp.Compare(a.name, b.name))
	})
	var got strings.Builder
	got.WriteString(pinnedHeader)
	for _, d := range sorted {
		if d.request == nil {
			fmt.Fprintf(&got, "\n%s %s: %s\n", d.kind, d.name, describe(d.response, ""))
		} else {
			fmt.Fprintf(&got, "\n%s %s\n  request: %s\n  response: %s\n", d.kind, d.name, describe(d.request, "  "), describe(d.response, "  "))
		}
	}
	fmt.Fprintf(&got, "\nthe brief response of report: %s\n", shapeOf(reflect.TypeFor[BriefReportResponse](), ""))
	fmt.Fprintf(&got, "\nthe envelope of a long poll's response: %s\n", shapeOf(reflect.TypeFor[transport.Pending[json.RawMessage]](), ""))
	if *update {
		require.NoError(t, os.WriteFile(pinnedFile, []byte(got.String()), 0o644))
	}
	want, err := os.ReadFile(pinnedFile)
	require.NoError(t, err)
	require.Equal(t, string(want), got.String(), "nodes of the previous release rely on %s; see its first lines", pinnedFile)
}

// Attributes and status fields are the keys of one JSON object, and calls the routes of one server.
func TestNamesAreUnique(t *testing.T) {
	type key struct {
		name   string
		isCall bool
	}
	seen := map[key]bool{}
	for _, d := range declarations {
		k := key{d.name, d.request != nil}
		require.False(t, seen[k], "%s %s is declared twice", d.kind, d.name)
		seen[k] = true
	}
}

func describe(b body, indent string) string {
	if typ, ok := b.(reflect.Type); ok {
		return shapeOf(typ, indent)
	}
	return fmt.Sprintf("(%s)", b)
}

// shapeOf describes the JSON encoding of typ. It contains no Go names, because those may change,
// except for the types that encode themselves.
func shapeOf(typ reflect.Type, indent string) string {
	switch typ {
	case reflect.TypeFor[time.Time]():
		return "time"
	case reflect.TypeFor[time.Duration]():
		return "duration"
	case reflect.TypeFor[[]byte]():
		return "bytes"
	case reflect.TypeFor[json.RawMessage]():
		return "any"
	}
	if encodesItself(typ) {
		zero, err := json.Marshal(reflect.New(typ).Interface())
		if err != nil {
			return err.Error()
		}
		return fmt.Sprintf("%s, such as %s", typ, zero)
	}
	switch typ.Kind() {
	case reflect.Pointer:
		return shapeOf(typ.Elem(), indent)
	case reflect.Slice:
		return "[]" + shapeOf(typ.Elem(), indent)
	case reflect.Array:
		return fmt.Sprintf("[%d]%s", typ.Len(), shapeOf(typ.Elem(), indent))
	case reflect.Map:
		return "map[" + shapeOf(typ.Key(), indent) + "]" + shapeOf(typ.Elem(), indent)
	case reflect.Struct:
		return shapeOfStruct(typ, indent)
	}
	return typ.Kind().String()
}

func encodesItself(typ reflect.Type) bool {
	pointer := reflect.PointerTo(typ)
	return pointer.Implements(reflect.TypeFor[json.Marshaler]()) || pointer.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

func shapeOfStruct(typ reflect.Type, indent string) string {
	fields := fieldLines(typ, indent+"  ")
	if fields == "" {
		return "{}"
	}
	return "{\n" + fields + indent + "}"
}

func fieldLines(typ reflect.Type, indent string) string {
	var lines strings.Builder
	for f := range typ.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && name == "" {
			lines.WriteString(fieldLines(f.Type, indent))
			continue
		}
		if !f.IsExported() || name == "-" {
			continue
		}
		name = cmp.Or(name, f.Name)
		if strings.Contains(options, "omit") {
			name += "?"
		}
		shape := shapeOf(f.Type, indent)
		if strings.Contains(options, "string") {
			shape = "quoted " + shape
		}
		fmt.Fprintf(&lines, "%s%s: %s\n", indent, name, shape)
	}
	return lines.String()
}
