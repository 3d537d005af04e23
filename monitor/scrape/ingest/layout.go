// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"slices"
	"strings"
)

// layout is a response without its values. It is immutable, so that targets can share it.
type layout struct {
	lines    []line
	families families

	metadataText  int   // The length of all types, units and help texts.
	metadataBytes int64 // The memory of families and of the headers.
}

// line is a series of a response, with the text that precedes it.
type line struct {
	header *header // May be nil.
	// key is the name and the labels as exposed. It is empty if the line only has a header, because no
	// series follows, or one that is not cached.
	key string
}

// header holds the comments between two series. It is immutable.
type header struct {
	// text is everything between the two lines. If it is empty, only the parser can read the header.
	text     string
	comments []comment
	// The parser needs the last TYPE and UNIT lines to read the series that follow. Both may be empty.
	typeLine, unitLine string
}

// Typical heap sizes, without the strings.
const (
	lineBytes    = 56 // A line and its series.
	headerBytes  = 80
	commentBytes = 40
	familyBytes  = 100
)

var emptyLayout = &layout{}

func newLayout(lines []line, f families) *layout {
	l := &layout{lines: lines, families: f}
	var names, headers int64
	for name, m := range f {
		names += int64(len(name))
		l.metadataText += len(m.Type) + len(m.Help) + len(m.Unit)
	}
	for _, line := range lines {
		headers += line.header.bytes()
	}
	// The families share their strings with the headers, unless those have disappeared.
	l.metadataBytes = int64(len(f))*familyBytes + max(headers, names+int64(l.metadataText))
	return l
}

// withLines returns a layout whose lines have the same headers as those of l.
func (l *layout) withLines(lines []line) *layout {
	next := *l
	next.lines = lines
	return &next
}

// hasHeadersOf reports whether lines has the same headers as l, in the same order.
func (l *layout) hasHeadersOf(lines []line) bool {
	hasHeader := func(l line) bool { return l.header != nil }
	rest := l.lines
	for _, line := range lines {
		if line.header == nil {
			continue
		}
		i := slices.IndexFunc(rest, hasHeader)
		if i < 0 || rest[i].header != line.header {
			return false
		}
		rest = rest[i+1:]
	}
	return !slices.ContainsFunc(rest, hasHeader)
}

// bytes returns the memory of h, which may be nil.
func (h *header) bytes() int64 {
	if h == nil {
		return 0
	}
	bytes := headerBytes + len(h.text) + len(h.comments)*commentBytes
	if h.text == "" { // Otherwise nearly all strings are parts of the text.
		bytes += len(h.typeLine) + len(h.unitLine)
		for _, c := range h.comments {
			bytes += len(c.family) + len(c.value)
		}
	}
	return int64(bytes)
}

// equals compares two headers, which may be nil.
func (h *header) equals(o *header) bool {
	if h == nil || o == nil {
		return h == o
	}
	return h.text == o.text && h.typeLine == o.typeLine && h.unitLine == o.unitLine && slices.Equal(h.comments, o.comments)
}

// clone returns a copy of h that shares no memory with it.
func (h *header) clone() *header {
	text := strings.Clone(h.text)
	copyOf := func(s string) string {
		i := strings.Index(text, s)
		if i < 0 {
			return strings.Clone(s)
		}
		return text[i : i+len(s)]
	}
	c := &header{text: text, comments: slices.Clone(h.comments), typeLine: copyOf(h.typeLine), unitLine: copyOf(h.unitLine)}
	for i := range c.comments {
		c.comments[i].family = copyOf(c.comments[i].family)
		c.comments[i].value = copyOf(c.comments[i].value)
	}
	return c
}
