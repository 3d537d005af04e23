// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// This file reads YAML with a bounded cost, and with a line number in each error. Decoding into
// structs gives neither: aliases can expand without limit, and an invalid duration has no line.

const (
	// maxKeys limits a mapping, because the YAML library compares each key with all others.
	maxKeys = 1000
	// maxDepth is above the nesting of any rule file, and ends the expansion of a recursive alias.
	maxDepth = 100
)

// parseDocument returns the root of the only YAML or JSON document in text, or nil if there is
// none. It fails if the document exceeds maxBytes once its aliases are expanded.
func parseDocument(text []byte, maxBytes int) (*yaml.Node, error) {
	if isJSON(text) {
		return parseJSON(text, maxBytes)
	}
	root, err := textfile.YAMLRoot(text)
	if err != nil {
		return nil, errors.New(strings.TrimPrefix(err.Error(), "yaml: "))
	}
	if root == nil {
		return nil, nil
	}
	return root, checkLimits(root, maxBytes)
}

// checkLimits fails if a document is too large or too complex to decode.
func checkLimits(root *yaml.Node, maxBytes int) error {
	left := maxBytes
	if err := checkExpansion(root, 0, &left); err != nil {
		return err
	}
	if left < 0 {
		return fmt.Errorf("the rules exceed the limit of %d bytes; split them", maxBytes)
	}
	return nil
}

// checkExpansion subtracts the expanded size of n from left, and stops once that is negative.
func checkExpansion(n *yaml.Node, depth int, left *int) error {
	switch *left -= len(n.Value) + 1; {
	case *left < 0:
		return nil
	case depth > maxDepth:
		return fmt.Errorf("line %d: the YAML is nested too deeply", n.Line)
	case n.Kind == yaml.MappingNode && len(n.Content) > 2*maxKeys:
		return fmt.Errorf("line %d: a mapping has more than %d keys", n.Line, maxKeys)
	case n.Tag == "!!binary": // JSON would store invalid UTF-8 as other text.
		return fmt.Errorf("line %d: binary values are not allowed", n.Line)
	case n.Alias != nil:
		return checkExpansion(n.Alias, depth+1, left)
	}
	for _, child := range n.Content {
		if err := checkExpansion(child, depth+1, left); err != nil {
			return err
		}
	}
	return nil
}

// mapping decodes the fields of a YAML mapping, and keeps the first error for finish.
type mapping struct {
	kind   string               // Describes the mapping in errors, such as "a rule".
	values map[string]yaml.Node // The fields that have not been decoded yet.
	known  []string
	lines  lines
	err    error
}

func newMapping(n *yaml.Node, kind string) *mapping {
	m := &mapping{kind: kind, lines: lines{"": n.Line}}
	for n.Alias != nil {
		n = n.Alias
	}
	if n.Kind != yaml.MappingNode {
		m.err = m.lines.errorf("", "expected %s, which is a mapping of fields", kind)
		return m
	}
	for pair := range slices.Chunk(n.Content, 2) {
		key := pair[0]
		if key.Value != "" && m.lines[key.Value] != 0 {
			m.err = fmt.Errorf("line %d: the field %.100q is repeated", key.Line, key.Value)
			return m
		}
		m.lines[key.Value] = key.Line
	}
	if err := n.Decode(&m.values); err != nil { // This resolves merge keys.
		m.err = m.lines.errorf("", "invalid fields in %s: %.200s", kind, err)
	}
	return m
}

// field is like decode, and lists the field in the error for an unknown one.
func (m *mapping) field(name, want string, to any) {
	m.known = append(m.known, name)
	m.decode(name, want, to)
}

// decode decodes a field if it is present. want describes its type in errors.
func (m *mapping) decode(name, want string, to any) {
	value, ok := m.values[name]
	delete(m.values, name)
	if ok && m.err == nil && value.Decode(to) != nil {
		m.err = m.lines.errorf(name, "%s must be %s", name, want)
	}
}

// finish returns the first error, or an error for the fields that were not decoded.
func (m *mapping) finish() error {
	if m.err != nil || len(m.values) == 0 {
		return m.err
	}
	unknown := slices.Sorted(maps.Keys(m.values))
	var others string
	if len(unknown) > 1 {
		others = fmt.Sprintf(" (also %.200s)", strings.Join(unknown[1:], ", "))
	}
	known := strings.Join(m.known, ", ")
	return m.lines.errorf(unknown[0], "unknown field %.100q%s; the fields of %s are %s", unknown[0], others, m.kind, known)
}
