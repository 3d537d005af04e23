// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package selectorset matches a series against many selectors without testing each of them.
//
// A Set is a tree. Each edge is a matcher, and each selector is a path from the root, so
// selectors test the matchers that they share only once. Among the edges that leave a node, an
// index finds those that may accept a series: by the label's name, then by its exact value, or by a
// substring that a regular expression requires. The index only rules edges out, and the matcher
// itself decides about the rest, so the result is that of testing every selector.
//
// No index covers a matcher that accepts a missing label, such as env!="prod". Such matchers come
// last in a path, and they accept most series, which ends the search.
package selectorset

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
)

const (
	// none is higher than the number of any selector.
	none = math.MaxInt
	// fewKeys is the number of label names or substrings up to which trying each is faster than
	// using an index.
	fewKeys = 4
)

// Set is a list of selectors, numbered from 0. The zero value is empty. It is safe for
// concurrent use, except for Add.
type Set struct {
	root *node
	len  int
}

// New returns a Set of the given selectors.
func New(selectors [][]*labels.Matcher) *Set {
	s := &Set{}
	s.Add(selectors)
	return s
}

// Add appends selectors. It does not modify them. A selector without matchers matches every series.
func (s *Set) Add(selectors [][]*labels.Matcher) {
	if s.root == nil {
		s.root = &node{ends: none}
	}
	uses := map[matcherKey]int{}
	for _, selector := range selectors {
		for _, m := range selector {
			uses[keyOf(m)]++
		}
	}
	for _, selector := range selectors {
		n := s.root
		for _, m := range pathOf(selector, uses) {
			n = n.child(m, s.len)
		}
		n.ends = min(n.ends, s.len)
		s.len++
	}
}

// Matches reports whether any selector matches a series.
func (s *Set) Matches(ls labels.Labels) bool { return s.First(ls) >= 0 }

// First returns the number of the first selector that matches a series, or -1.
func (s *Set) First(ls labels.Labels) int {
	x := search{ls: ls, found: none}
	if s.root != nil {
		x.visit(s.root)
	}
	if x.found == none {
		return -1
	}
	return x.found
}

// matcherKey identifies equal matchers.
type matcherKey struct {
	name, value string
	kind        labels.MatchType
}

func keyOf(m *labels.Matcher) matcherKey { return matcherKey{m.Name, m.Value, m.Type} }

// pathOf orders the matchers of a selector for the tree. Those that the index finds best come first.
// Among equals, the matchers that more selectors use come first, so that the paths divide late.
func pathOf(selector []*labels.Matcher, uses map[matcherKey]int) []*labels.Matcher {
	path := slices.Clone(selector)
	slices.SortFunc(path, func(a, b *labels.Matcher) int {
		return cmp.Or(cmp.Compare(classOf(a), classOf(b)), cmp.Compare(uses[keyOf(b)], uses[keyOf(a)]), strings.Compare(a.Name, b.Name))
	})
	return path
}

// class says how the index finds a matcher.
type class int

const (
	oneValue     class = iota // job="api"
	listedValues              // job=~"api|web"
	anyValue                  // job=~"api-.*" or job!=""
	missingLabel              // job!="api" or job=""
)

func classOf(m *labels.Matcher) class {
	switch {
	case m.Matches(""):
		return missingLabel
	case m.Type == labels.MatchEqual:
		return oneValue
	case m.Type == labels.MatchRegexp && len(m.SetMatches()) > 0:
		return listedValues
	}
	return anyValue
}

// node stands for the series that all matchers on the path from the root accept. Every list of nodes
// is in the order of creation, and so in ascending order of first.
type node struct {
	matcher *labels.Matcher // The last one on the path. Nil for the root.
	first   int             // The first selector whose path includes this node.
	ends    int             // The first selector whose path ends here, or none.

	children  map[matcherKey]*node
	labels    []*labelIndex // The children whose matcher requires a label.
	byName    map[string]*labelIndex
	unindexed []*node // The other children.
}

// labelIndex holds the children of a node whose matchers require the same label.
type labelIndex struct {
	name        string
	byValue     map[string][]*node
	bySubstring substringIndex
	unindexed   []*node
}

// child returns the child of n for a matcher of the given selector, and creates it if necessary.
func (n *node) child(m *labels.Matcher, selector int) *node {
	c := n.children[keyOf(m)]
	if c != nil {
		return c
	}
	c = &node{matcher: m, first: selector, ends: none}
	if n.children == nil {
		n.children, n.byName = map[matcherKey]*node{}, map[string]*labelIndex{}
	}
	n.children[keyOf(m)] = c
	if classOf(m) == missingLabel {
		n.unindexed = append(n.unindexed, c)
		return c
	}
	index := n.byName[m.Name]
	if index == nil {
		index = &labelIndex{name: m.Name, byValue: map[string][]*node{}}
		n.labels, n.byName[m.Name] = append(n.labels, index), index
	}
	index.add(c)
	return c
}

func (l *labelIndex) add(n *node) {
	m := n.matcher
	switch classOf(m) {
	case oneValue:
		l.byValue[m.Value] = append(l.byValue[m.Value], n)
	case listedValues:
		for _, value := range slices.Compact(slices.Sorted(slices.Values(m.SetMatches()))) {
			l.byValue[value] = append(l.byValue[value], n)
		}
	default:
		added := l.bySubstring.add(n)
		if !added {
			l.unindexed = append(l.unindexed, n)
		}
	}
}

// search looks for the first selector that matches a series.
type search struct {
	ls    labels.Labels
	found int // The first matching selector so far, or none.
	tests int // Counts the calls of matchers, for the tests of this package.
}

func (x *search) visit(n *node) {
	x.found = min(x.found, n.ends)
	if len(n.labels) <= fewKeys {
		for _, index := range n.labels {
			x.visitLabel(index)
		}
	} else {
		x.ls.Range(func(l labels.Label) {
			if index, ok := n.byName[l.Name]; ok {
				x.visitLabel(index)
			}
		})
	}
	for _, c := range n.unindexed {
		if c.first >= x.found {
			return
		}
		x.try(c, x.ls.Get(c.matcher.Name))
	}
}

func (x *search) visitLabel(index *labelIndex) {
	value := x.ls.Get(index.name)
	if value == "" {
		return
	}
	var buf [8]*node
	for _, candidates := range [...][]*node{index.byValue[value], index.bySubstring.candidates(value, buf[:0]), index.unindexed} {
		for _, c := range candidates {
			if c.first >= x.found {
				break
			}
			x.try(c, value)
		}
	}
}

func (x *search) try(n *node, value string) {
	x.tests++
	if n.matcher.Matches(value) {
		x.visit(n)
	}
}
