// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import (
	"bytes"
	"encoding/json"
	"fmt"
)

// scanner finds the boundaries of JSON values. It is many times faster than a decoder because it
// does not validate the values that it skips, so it is only for JSON that another node has encoded.
// After an error, it behaves as if the text had ended.
type scanner struct {
	text []byte
	pos  int
	err  error
}

// scanData calls read with a scanner at the data field of an API response.
func scanData(response []byte, read func(*scanner)) error {
	s := &scanner{text: response}
	s.object(func(key []byte) {
		if string(key) == "data" {
			read(s)
		} else {
			s.skip()
		}
	})
	return s.err
}

func (s *scanner) fail() {
	if s.err == nil {
		s.err = fmt.Errorf("invalid JSON at byte %d of the response", s.pos)
	}
	s.pos = len(s.text)
}

// peek skips white space and returns the next byte, or 0 at the end.
func (s *scanner) peek() byte {
	for ; s.pos < len(s.text); s.pos++ {
		if s.text[s.pos] > ' ' {
			return s.text[s.pos]
		}
	}
	return 0
}

func (s *scanner) expect(c byte) {
	if s.peek() != c {
		s.fail()
		return
	}
	s.pos++
}

// sequence calls read for each item between two brackets, and returns the text between them.
func (s *scanner) sequence(opening, closing byte, read func()) []byte {
	s.expect(opening)
	start := s.pos
	for first := true; s.err == nil && s.peek() != closing; first = false {
		if !first {
			s.expect(',')
		}
		read()
	}
	inside := s.text[start:s.pos]
	s.expect(closing)
	return inside
}

// array calls read for each element, which read must consume.
func (s *scanner) array(read func()) { s.sequence('[', ']', read) }

// object calls read for each field, whose value read must consume. It returns the text of the
// object without its braces.
func (s *scanner) object(read func(key []byte)) []byte {
	return s.sequence('{', '}', func() {
		key := s.rawString()
		s.expect(':')
		read(key)
	})
}

// rawString consumes a string and returns the text between its quotes.
func (s *scanner) rawString() []byte {
	s.expect('"')
	rest := s.text[s.pos:]
	for end := 0; ; end++ {
		distance := bytes.IndexByte(rest[end:], '"')
		if distance < 0 {
			s.fail()
			return nil
		}
		end += distance
		escaped := false
		for i := end - 1; i >= 0 && rest[i] == '\\'; i-- {
			escaped = !escaped
		}
		if !escaped {
			s.pos += end + 1
			return rest[:end]
		}
	}
}

// unquote consumes a string and returns its value.
func (s *scanner) unquote() []byte {
	start := s.pos
	raw := s.rawString()
	if bytes.IndexByte(raw, '\\') < 0 {
		return raw
	}
	var value string
	s.pos = start
	s.decode(&value)
	return []byte(value)
}

// decode consumes a value and unmarshals it.
func (s *scanner) decode(into any) {
	if json.Unmarshal(s.skip(), into) != nil {
		s.fail()
	}
}

// skip consumes a value inside an array or object, and returns its text.
func (s *scanner) skip() []byte {
	start, depth := s.pos, 0
	for s.pos < len(s.text) {
		c := s.text[s.pos]
		switch c {
		case '"':
			s.rawString()
			continue
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		}
		if depth < 0 || depth == 0 && c == ',' {
			return s.text[start:s.pos]
		}
		s.pos++
	}
	s.fail()
	return nil
}
