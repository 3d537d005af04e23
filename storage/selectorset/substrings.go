// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package selectorset

import (
	"cmp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/prometheus/prometheus/model/labels"
)

// keyBytesPerPatternByte limits the keys of an expression, because a short one such as [0-9][0-9][0-9]
// can match very many strings.
const keyBytesPerPatternByte = 8

// substringIndex finds the regular expressions that may match a value, by the literal text that they
// require. It ignores the case of ASCII letters. The zero value is empty.
type substringIndex struct {
	root trieNode
	keys int
	all  []*node
	// folding holds the expressions that ignore case. Letters outside ASCII can match their literals,
	// as the Kelvin sign matches k.
	folding []*node
}

// trieNode stands for the bytes on the path from the root.
type trieNode struct {
	edges    []byte
	children []*trieNode // One for each of edges.
	nodes    []*node     // Those with this key.
}

func (t *trieNode) child(b byte) *trieNode {
	b = lower(b)
	for i, edge := range t.edges { // There are too few for bytes.IndexByte to pay.
		if edge == b {
			return t.children[i]
		}
	}
	return nil
}

// count returns the number of nodes that have a key.
func (t *trieNode) count(key string) int {
	for i := range len(key) {
		t = t.child(key[i])
		if t == nil {
			return 0
		}
	}
	return len(t.nodes)
}

func (t *trieNode) add(key string, n *node) {
	for i := range len(key) {
		next := t.child(key[i])
		if next == nil {
			next = &trieNode{}
			t.edges, t.children = append(t.edges, lower(key[i])), append(t.children, next)
		}
		t = next
	}
	t.nodes = append(t.nodes, n)
}

func lower(b byte) byte {
	if 'A' <= b && b <= 'Z' {
		return b + 'a' - 'A'
	}
	return b
}

// add adds a node and returns true, unless its matcher is not known to require a substring.
func (s *substringIndex) add(n *node) bool {
	if n.matcher.Type != labels.MatchRegexp {
		return false
	}
	re, err := syntax.Parse(n.matcher.Value, syntax.Perl|syntax.DotNL)
	if err != nil {
		return false
	}
	required := requirementsOf(re, keyBytesPerPatternByte*len(n.matcher.Value))
	if len(required) == 0 {
		return false
	}
	// Expressions such as http_.*_errors and http_.*_retries must not share their key.
	best := slices.MinFunc(required, func(a, b requirement) int {
		return cmp.Or(cmp.Compare(s.sharers(a), s.sharers(b)), cmp.Compare(b.shortest(), a.shortest()))
	})
	for _, key := range best {
		s.root.add(key, n)
	}
	s.keys += len(best)
	s.all = append(s.all, n)
	if ignoresCase(re) {
		s.folding = append(s.folding, n)
	}
	return true
}

// sharers returns the number of nodes with which a node would share the keys in r.
func (s *substringIndex) sharers(r requirement) (n int) {
	for _, key := range r {
		n += s.root.count(key)
	}
	return n
}

// candidates returns the nodes whose matcher may accept a value, in the order of creation. It may
// use buf for the result, which the caller must not modify.
func (s *substringIndex) candidates(value string, buf []*node) []*node {
	if s.keys <= fewKeys {
		return s.all
	}
	for start := range len(value) {
		t := &s.root
		for i := start; i < len(value); i++ {
			t = t.child(value[i])
			if t == nil {
				break
			}
			if len(t.nodes) > 0 {
				buf = append(buf, t.nodes...)
			}
		}
		if len(buf) > len(s.all) { // The value repeats the keys.
			return s.all
		}
	}
	if len(s.folding) > 0 && !isASCII(value) {
		buf = append(buf, s.folding...)
	}
	// A selector creates at most one child of a node, so first identifies the child.
	slices.SortFunc(buf, func(a, b *node) int { return cmp.Compare(a.first, b.first) })
	return slices.Compact(buf)
}

// ignoresCase reports whether any part of re ignores case.
func ignoresCase(re *syntax.Regexp) bool {
	return re.Flags&syntax.FoldCase != 0 || slices.ContainsFunc(re.Sub, ignoresCase)
}

func isASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r >= utf8.RuneSelf })
}
