// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package selectorset

import (
	"cmp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf8"
)

// requirement lists strings of which every match of an expression contains at least one, in either
// case.
type requirement []string

func (r requirement) shortest() int {
	return len(slices.MinFunc(r, func(a, b string) int { return cmp.Compare(len(a), len(b)) }))
}

// requirementsOf returns requirements that every match of re meets. It may find none. maxBytes
// limits the strings into which it expands a part of re.
func requirementsOf(re *syntax.Regexp, maxBytes int) []requirement {
	switch re.Op {
	case syntax.OpLiteral:
		return requirementsOfSequence([]*syntax.Regexp{re}, maxBytes)
	case syntax.OpConcat, syntax.OpCapture, syntax.OpPlus:
		return requirementsOfSequence(re.Sub, maxBytes)
	case syntax.OpAlternate:
		var union requirement
		for _, sub := range re.Sub {
			required := requirementsOf(sub, maxBytes/len(re.Sub))
			if len(required) == 0 {
				return nil
			}
			longest := slices.MaxFunc(required, func(a, b requirement) int { return cmp.Compare(a.shortest(), b.shortest()) })
			union = append(union, longest...)
		}
		return []requirement{union}
	default:
		return nil
	}
}

// requirementsOfSequence is requirementsOf for a concatenation. It joins the strings of consecutive
// parts, because the parser turns a list of names into their common prefix and many short endings.
func requirementsOfSequence(parts []*syntax.Regexp, maxBytes int) (all []requirement) {
	run := []string{""}
	endRun := func(next []string) {
		if !slices.Contains(run, "") {
			all = append(all, run)
		}
		run = next
	}
	for _, part := range parts {
		texts, ok := expand(part, maxBytes)
		if !ok {
			endRun([]string{""})
			if part.Op != syntax.OpLiteral {
				all = append(all, requirementsOf(part, maxBytes)...)
			}
			continue
		}
		joined, ok := join(run, texts, maxBytes)
		if ok {
			run = joined
		} else {
			endRun(texts)
		}
	}
	endRun(nil)
	return all
}

// expand returns all strings that re matches, apart from their case. ok is false if they are unknown
// or too many. Otherwise there is at least one.
func expand(re *syntax.Regexp, maxBytes int) (texts []string, ok bool) {
	switch re.Op {
	case syntax.OpEmptyMatch:
		return []string{""}, true
	case syntax.OpLiteral:
		text := string(re.Rune)
		matchesInvalidUTF8 := strings.ContainsRune(text, utf8.RuneError)
		foldsOutsideASCII := re.Flags&syntax.FoldCase != 0 && !isASCII(text)
		return []string{text}, !matchesInvalidUTF8 && !foldsOutsideASCII
	case syntax.OpCharClass:
		for bounds := range slices.Chunk(re.Rune, 2) {
			if bounds[1] >= utf8.RuneSelf {
				return nil, false
			}
			for r := bounds[0]; r <= bounds[1]; r++ {
				texts = append(texts, string(r))
			}
		}
		return texts, len(texts) > 0 && textBytes(texts) <= maxBytes
	case syntax.OpConcat, syntax.OpCapture:
		return expandSequence(re.Sub, maxBytes)
	case syntax.OpAlternate:
		return expandAlternatives(re.Sub, maxBytes)
	default:
		return nil, false
	}
}

func expandSequence(parts []*syntax.Regexp, maxBytes int) ([]string, bool) {
	texts := []string{""}
	for _, part := range parts {
		next, ok := expand(part, maxBytes)
		if ok {
			texts, ok = join(texts, next, maxBytes)
		}
		if !ok {
			return nil, false
		}
	}
	return texts, true
}

func expandAlternatives(alternatives []*syntax.Regexp, maxBytes int) (texts []string, _ bool) {
	for _, alternative := range alternatives {
		more, ok := expand(alternative, maxBytes)
		maxBytes -= textBytes(more)
		if !ok || maxBytes < 0 {
			return nil, false
		}
		texts = append(texts, more...)
	}
	return texts, true
}

// join returns each of heads followed by each of tails, unless that exceeds maxBytes.
func join(heads, tails []string, maxBytes int) (texts []string, ok bool) {
	if textBytes(heads)*len(tails)+textBytes(tails)*len(heads) > maxBytes {
		return nil, false
	}
	for _, head := range heads {
		for _, tail := range tails {
			texts = append(texts, head+tail)
		}
	}
	return texts, true
}

// textBytes returns the bytes of some strings. It adds one for each, so that empty ones count too.
func textBytes(texts []string) (n int) {
	for _, text := range texts {
		n += len(text) + 1
	}
	return n
}
