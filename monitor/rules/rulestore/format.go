// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/prometheus/common/model"
	"go.yaml.in/yaml/v3"
)

// YAML returns the group as it would appear in a rule file, without the namespace.
func (g Group) YAML() []byte { return marshal(g.node()) }

// WriteYAML writes a mapping from each namespace to the list of its groups. The groups must be
// sorted by ID. It encodes one group at a time, because the YAML library needs many times the size
// of a document in memory.
func WriteYAML(w io.Writer, groups []Group) error {
	if len(groups) == 0 {
		_, err := io.WriteString(w, "{}\n")
		return err
	}
	for i, g := range groups {
		key := ""
		if i == 0 || g.Namespace != groups[i-1].Namespace {
			key = strconv.Quote(g.Namespace) + ":\n" // YAML has all of Go's escape sequences.
		}
		item := marshal(&yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{g.node()}})
		if _, err := fmt.Fprintf(w, "%s%s", key, item); err != nil {
			return err
		}
	}
	return nil
}

// FormatFile returns a rule file with the groups of one namespace. If named is set, the file has the
// field "namespace", which ParseFile accepts and Prometheus does not.
func FormatFile(groups []Group, named bool) (text []byte) {
	if named {
		text = fmt.Appendf(text, "namespace: %q\n", groups[0].Namespace)
	}
	text = append(text, "groups:\n"...)
	for _, g := range groups {
		text = append(text, marshal(&yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{g.node()}})...)
	}
	return text
}

func marshal(n *yaml.Node) []byte {
	var b bytes.Buffer
	e := yaml.NewEncoder(&b)
	e.SetIndent(2)
	// The nodes are valid, and a buffer cannot fail.
	_ = e.Encode(n)
	_ = e.Close()
	return b.Bytes()
}

func (g Group) node() *yaml.Node {
	var f fields
	f.text("name", g.Name)
	f.duration("interval", g.Interval)
	if g.QueryOffset != nil {
		f.text("query_offset", g.QueryOffset.String())
	}
	if g.Limit != 0 {
		f.add("limit", &yaml.Node{Kind: yaml.ScalarNode, Value: strconv.Itoa(g.Limit)})
	}
	f.labels("labels", g.labels.Labels)
	rules := &yaml.Node{Kind: yaml.SequenceNode}
	for i, r := range g.Rules {
		r.Labels = g.ownLabels(i)
		rules.Content = append(rules.Content, r.node())
	}
	f.add("rules", rules)
	return f.node()
}

func (r Rule) node() *yaml.Node {
	var f fields
	f.text("record", r.Record)
	f.text("alert", r.Alert)
	f.text("expr", r.Expr)
	f.duration("for", r.For)
	f.duration("keep_firing_for", r.KeepFiringFor)
	f.labels("labels", r.Labels)
	f.labels("annotations", r.Annotations)
	return f.node()
}

// fields builds a YAML mapping. Its methods leave out zero values, except for add.
type fields []*yaml.Node

func (f *fields) add(name string, value *yaml.Node) { *f = append(*f, scalar(name), value) }

func (f *fields) node() *yaml.Node { return &yaml.Node{Kind: yaml.MappingNode, Content: *f} }

func (f *fields) text(name, value string) {
	if value != "" {
		f.add(name, scalar(value))
	}
}

func (f *fields) duration(name string, d model.Duration) {
	if d != 0 {
		f.text(name, d.String())
	}
}

func (f *fields) labels(name string, set map[string]string) {
	var inner fields
	for _, key := range slices.Sorted(maps.Keys(set)) {
		inner.add(key, scalar(set[key]))
	}
	if len(inner) > 0 {
		f.add(name, inner.node())
	}
}

// typedInYAML11 matches the Booleans, special keys, numbers and timestamps of YAML 1.1. The library
// quotes only those of YAML 1.2.
var typedInYAML11 = regexp.MustCompile(`^(?i:y|n|yes|no|on|off|<<|=` +
	`|[-+]?(0[bx][\da-f_]+|[\d.][\d_:.]*(e[-+]?\d+)?)` +
	`|\d{4}-\d\d?-\d\d?([t ].*)?)$`)

// scalar returns a node that decodes to s. The YAML library writes some strings in a style that it
// reads back differently or not at all, such as several lines that start with white space.
func scalar(s string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: s}
	unusual := func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }
	if typedInYAML11.MatchString(s) || strings.IndexAny(s, " \n") == 0 || strings.HasSuffix(s, "\n\n") || strings.ContainsFunc(s, unusual) {
		n.Style = yaml.DoubleQuotedStyle
	}
	return n
}
