// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package syntax

import (
	"strings"
	"unicode/utf8"

	resyntax "github.com/grafana/regexp/syntax"
)

// The bytes that the parts of a regular expression allocate. TestExpansionCoversAllocations
// compares them with the compiler.
const (
	costPerInstruction = 384
	// A Unicode class such as \pL has up to 1,600 range bounds. A matcher is parsed, printed and
	// parsed again.
	costPerUnicodeClass = 64 << 10
	// A small program has a copy of a character class in each instruction.
	costPerOnePassRune = 12
	// Each thread of a match has the positions of all groups.
	costPerThreadGroup = 32
	// Prometheus turns a concatenation of small classes and alternations into a set of strings.
	costPerSetValue = 192
	costPerSetByte  = 4
	// setCopyDivisor discounts the intermediate sets, which cost time but are garbage at once.
	setCopyDivisor = 16
)

// Limits of package regexp and of Prometheus's matcher.
const (
	maxOnePassInstructions = 1000
	maxSetValues           = 256
	// lastFoldedRune is the last character that has another case. Parsing a range without regard to
	// case, and printing a class such as [^/], visit each character up to it.
	lastFoldedRune = 0x1e943
)

// maxVisitedRunes limits those visits in one request. They take time that no timeout can interrupt,
// so the limit does not grow with the memory.
const maxVisitedRunes = 800 * lastFoldedRune

// isFlat reports whether the cost of a pattern is certain to follow its length. That covers most
// patterns, and the long lists of dashboard variables, without parsing them.
func isFlat(pattern string) bool {
	for i := 0; i < len(pattern); i++ {
		switch c := pattern[i]; {
		case c == '{', c == '[', c == '(' && i > 0, c == ')' && i < len(pattern)-1:
			return false
		case c == '\\':
			i++
			if i < len(pattern) && pattern[i] >= 'A' && pattern[i] != '|' {
				return false
			}
		}
	}
	return true
}

// expansionCost returns the bytes that a pattern needs beyond the cost of its length, and the
// characters that its compilation visits. It may stop early if they exceed limit or maxVisitedRunes.
// An invalid pattern is never compiled, so only its parsing counts.
func expansionCost(pattern string, isMatcher bool, limit int64) (cost, visited int64) {
	cost, visited = parsingCost(pattern)
	if cost > limit || visited > maxVisitedRunes {
		return cost, visited
	}
	text := pattern
	if !isMatcher { // As in label_replace. The parentheses can make a pattern valid.
		text = "(?s:" + pattern + ")"
	}
	re, err := resyntax.Parse(text, resyntax.Perl|resyntax.DotNL)
	if err != nil && !isMatcher {
		re, err = resyntax.Parse(pattern, resyntax.Perl)
	}
	if err != nil {
		return cost, visited
	}
	var tree treeTotals
	size := tree.measure(re)
	repeated := max(0, size.instructions-int64(len(pattern)))
	cost += repeated * costPerInstruction
	// An instruction holds the union of the classes that can follow it.
	union := min(tree.classRunes, 4*tree.largestClass)
	cost += min(size.instructions, maxOnePassInstructions) * union * costPerOnePassRune
	if isMatcher {
		cost += size.setBytes
		visited += tree.foldedRunes
	}
	if !isMatcher || !isListOfLiterals(re) {
		cost += size.threads * tree.groups * costPerThreadGroup
	}
	return cost, visited
}

// parsingCost returns an upper bound of the cost of the parts that expand as soon as they are parsed.
func parsingCost(pattern string) (cost, visited int64) {
	classes := strings.Count(pattern, `\p`) + strings.Count(pattern, `\P`)
	cost = int64(classes) * costPerUnicodeClass
	mayFoldRanges := strings.Contains(pattern, "(?") && strings.Contains(pattern, "[")
	if !mayFoldRanges {
		return cost, 0
	}
	_, rest, found := strings.Cut(pattern, "-")
	for ; found; _, rest, found = strings.Cut(rest, "-") {
		last, _ := utf8.DecodeRuneInString(rest)
		if strings.HasPrefix(rest, `\x{`) {
			last = lastFoldedRune
		}
		if last >= utf8.RuneSelf {
			visited += int64(min(last, lastFoldedRune))
		}
	}
	return cost, visited
}

// isListOfLiterals reports whether re is like (a)|(b), which Prometheus matches without the program.
func isListOfLiterals(re *resyntax.Regexp) bool {
	if re.Op != resyntax.OpAlternate && re.Op != resyntax.OpCapture {
		return re.Op == resyntax.OpLiteral
	}
	for _, sub := range re.Sub {
		if !isListOfLiterals(sub) {
			return false
		}
	}
	return true
}

// treeTotals describes the parts of a regular expression that its repeats share.
type treeTotals struct {
	groups                   int64
	classRunes, largestClass int64 // In range bounds.
	foldedRunes              int64 // See lastFoldedRune.
}

// nodeSize describes a subexpression. The parser limits the instructions to a few million, so
// nothing overflows.
type nodeSize struct {
	instructions int64
	threads      int64 // How many instructions can be active at once.
	varies       bool  // Whether the length of a match can vary.

	values, longest int64 // The size of its set of strings, and their length. values is 0 if it has none.
	setBytes        int64 // The cost of the sets within it.
}

func (t *treeTotals) measure(re *resyntax.Regexp) nodeSize {
	switch re.Op {
	case resyntax.OpLiteral:
		return nodeSize{instructions: int64(len(re.Rune)), threads: 1, values: 1, longest: int64(len(string(re.Rune)))}
	case resyntax.OpCharClass:
		return t.measureClass(re.Rune)
	case resyntax.OpCapture:
		t.groups++
		size := t.measure(re.Sub[0])
		size.instructions += 2
		return size
	case resyntax.OpStar, resyntax.OpPlus, resyntax.OpQuest:
		// Prometheus builds a set from the part between two wildcards, so they count as one value.
		instructions := t.measure(re.Sub[0]).instructions + 1
		return nodeSize{instructions: instructions, threads: instructions, varies: true, values: 1}
	case resyntax.OpRepeat:
		sub := t.measure(re.Sub[0])
		copies := int64(max(re.Min, re.Max, 1))
		optional := copies - int64(re.Min)
		// An optional copy also needs a branch, and two nodes in the simplified tree.
		instructions := copies*sub.instructions + 2*optional
		return nodeSize{instructions: instructions, threads: instructions, varies: true}
	case resyntax.OpConcat:
		return t.measureConcat(re.Sub)
	case resyntax.OpAlternate:
		return t.measureAlternate(re.Sub)
	default:
		return nodeSize{instructions: 1, threads: 1, values: 1}
	}
}

func (t *treeTotals) measureClass(bounds []rune) nodeSize {
	t.classRunes += int64(len(bounds))
	t.largestClass = max(t.largestClass, int64(len(bounds)))
	size := nodeSize{instructions: 1, threads: 1, longest: utf8.UTFMax}
	for i := 0; i < len(bounds); i += 2 {
		first, last := bounds[i], bounds[i+1]
		size.values += int64(last-first) + 1
		t.foldedRunes += int64(max(0, min(last, lastFoldedRune)-first))
	}
	if size.values > maxSetValues {
		size.values = 0
	}
	return size
}

func (t *treeTotals) measureConcat(subs []*resyntax.Regexp) nodeSize {
	size := nodeSize{values: 1}
	var own, copied int64
	for _, re := range subs {
		sub := t.measure(re)
		size.instructions += sub.instructions
		if size.varies { // The threads can now be at different positions.
			size.threads += sub.instructions
		} else {
			size.threads = max(size.threads, sub.threads)
		}
		size.varies = size.varies || sub.varies
		size.setBytes += sub.setBytes
		size.values *= sub.values
		size.longest += sub.longest
		if size.values > maxSetValues {
			size.values = 0
		}
		further := max(0, size.values-1) // The length of the pattern pays for the first value.
		own = max(own, further*(costPerSetValue+size.longest*costPerSetByte))
		copied += further * (costPerSetValue + size.longest) / setCopyDivisor
	}
	size.setBytes = max(size.setBytes, own) + copied
	return size
}

func (t *treeTotals) measureAlternate(subs []*resyntax.Regexp) nodeSize {
	size := nodeSize{instructions: int64(len(subs)) - 1, varies: true}
	isSet := true
	for _, re := range subs {
		sub := t.measure(re)
		size.instructions += sub.instructions
		size.threads += sub.threads
		size.setBytes += sub.setBytes
		size.values += sub.values
		size.longest = max(size.longest, sub.longest)
		isSet = isSet && sub.values > 0
	}
	if !isSet || size.values > maxSetValues {
		size.values = 0
	}
	return size
}
