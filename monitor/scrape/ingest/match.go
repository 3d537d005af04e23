// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"math"
	"strconv"
	"strings"
	"unsafe"
)

// format is how the body of a response can be compared with a layout.
type format int

const (
	// opaque is protobuf, or text in which a sample depends on other lines. Only the parser reads it.
	opaque format = iota
	plainText
	openMetrics
)

// asString returns b as a string that is valid until b changes.
func asString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// reading is the part of a line that follows its series.
type reading struct {
	value   float64
	time    int64
	hasTime bool
}

// matchLines appends the samples of the lines at p.position, as long as they follow the layout.
func (p *pass) matchLines() error {
	for {
		r, length := p.matchNext()
		if length == 0 {
			return nil
		}
		p.position += length
		i := p.next
		h := p.lines[i].header
		if h != nil {
			p.enter(h)
		}
		p.sample = Sample{V: r.value, T: r.time}
		if err := p.addCached(h, i, r.hasTime, nil); err != nil {
			return err
		}
	}
}

// matchNext compares the text at p.position with the predicted line. length is 0 if they differ.
func (p *pass) matchNext() (r reading, length int) {
	if !p.matchable || p.next == len(p.lines) {
		return r, 0
	}
	l, text := &p.lines[p.next], asString(p.body[p.position:])
	if l.header != nil {
		length = len(l.header.text)
		if length == 0 || !strings.HasPrefix(text, l.header.text) {
			return r, 0
		}
	}
	if l.key == "" || !strings.HasPrefix(text[length:], l.key) {
		return r, 0
	}
	length += len(l.key)
	r, rest := readRest(text[length:], p.format)
	if rest == 0 {
		return r, 0
	}
	return r, length + rest
}

// readRest reads the usual end of a line: a space and a value, perhaps a space and a timestamp, and
// a newline. length is 0 for anything else, such as an exemplar or an error.
func readRest(text string, f format) (r reading, length int) {
	if text == "" || text[0] != ' ' {
		return r, 0
	}
	// Most values are integers. A float64 holds those of up to 15 digits exactly.
	const maxExactDigits = 15
	var integer uint64
	end := 1
	for ; end < len(text) && text[end]-'0' <= 9; end++ {
		integer = 10*integer + uint64(text[end]-'0')
	}
	if end > 1 && end <= 1+maxExactDigits && end < len(text) && text[end] == '\n' {
		return reading{value: float64(integer)}, end + 1
	}

	end = strings.IndexByte(text, '\n')
	if end < 0 {
		return r, 0
	}
	value, timestamp, hasTime := strings.Cut(text[1:end], " ")
	var ok bool
	r.value, ok = readFloat(value)
	if ok && hasTime {
		r.hasTime = true
		r.time, ok = readTime(timestamp, f)
	}
	if !ok {
		return r, 0
	}
	return r, end + 1
}

func readFloat(text string) (_ float64, ok bool) {
	// Go also has underscores and hexadecimal numbers, which the exposition formats do not.
	for _, c := range []byte(text) {
		if c == '_' || c == 'x' || c == 'X' {
			return 0, false
		}
	}
	v, err := strconv.ParseFloat(text, 64) // Its NaN is value.NormalNaN.
	return v, err == nil
}

func readTime(text string, f format) (millis int64, ok bool) {
	if f == openMetrics {
		seconds, ok := readFloat(text)
		return int64(seconds * 1000), ok && !math.IsNaN(seconds) && !math.IsInf(seconds, 0)
	}
	unsigned, err := strconv.ParseUint(text, 10, 63)
	return int64(unsigned), err == nil
}
