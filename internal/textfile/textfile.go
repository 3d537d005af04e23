// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package textfile turns the files that users write into text, parses them as YAML (yamlfile*.go),
// and names the characters in them that are hard to see in an editor. Its messages never quote a
// file, which may hold secrets.
//
// YAML files, argument files and the cluster key can be UTF-8, or UTF-16 with a byte order mark,
// and their lines can end in LF or CRLF. JSON target files, passwords, tokens and certificates are
// read by Prometheus's libraries instead, so they must be UTF-8 without a byte order mark.
package textfile

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// toUTF8 leaves a file without a byte order mark unchanged.
func toUTF8(file []byte) []byte {
	// The decoder cannot fail, because it replaces invalid UTF-16 with U+FFFD.
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), file)
	return text
}

// NewReader removes a byte order mark from r, and converts the UTF-16 that it may declare to UTF-8.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// HasByteOrderMark reports whether file starts with a byte order mark.
func HasByteOrderMark(file []byte) bool { return !bytes.Equal(toUTF8(file), file) }

// Decode returns the text of a file, which is UTF-8 unless a byte order mark declares UTF-16. It
// rejects zero bytes and invalid UTF-16, but returns the text even then. Errors start with the line.
func Decode(file []byte) ([]byte, error) {
	text := toUTF8(file)
	zero := bytes.IndexByte(text, 0)
	if zero >= 0 {
		return text, fmt.Errorf("line %d: zero byte; save the file as UTF-8, or as UTF-16 with a byte order mark", lineAt(text, zero))
	}
	replacement := []byte(string(utf8.RuneError))
	replaced := bytes.Index(text, replacement)
	if replaced >= 0 && !bytes.Contains(file, replacement) {
		return text, fmt.Errorf("line %d: invalid or truncated UTF-16; save the file as UTF-8", lineAt(text, replaced))
	}
	return text, nil
}

// plain also drops U+FEFF, which concatenated files have in the middle, and which would otherwise
// become an invisible part of a value.
var plain = strings.NewReplacer("\r\n", "\n", "\r", "\n", "\ufeff", "")

// DecodePlain is like Decode, but ends all lines with LF. It is for files that have no parser to do so.
func DecodePlain(file []byte) (string, error) {
	text, err := Decode(file)
	return plain.Replace(string(text)), err
}

// CheckUTF8 returns an error that names the first line with invalid UTF-8. Decode allows such lines,
// because paths, passwords and comments may contain any bytes.
func CheckUTF8(text []byte) error {
	n := 0
	for line := range bytes.Lines(text) {
		n++
		if !utf8.Valid(line) {
			return fmt.Errorf("line %d: invalid UTF-8; save the file as UTF-8", n)
		}
	}
	return nil
}

// lineAt returns the number of the line that contains the byte at offset. The first line is 1.
func lineAt(text []byte, offset int) int { return 1 + bytes.Count(text[:offset], []byte("\n")) }
