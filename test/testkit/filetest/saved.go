// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package filetest

import (
	"encoding/binary"
	"strings"
	"unicode/utf16"
)

// AsSaved returns text as editors and PowerShell save it, by the name of each variant. All variants
// must have the same meaning. text must end each of its lines with LF.
func AsSaved(text string) map[string]string {
	const mark = "\ufeff"
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	return map[string]string{
		"plain":            text,
		"no final newline": strings.TrimSuffix(text, "\n"),
		"CRLF":             crlf,
		"UTF-8 with mark":  mark + text,
		"Notepad":          mark + strings.TrimSuffix(crlf, "\r\n"),
		"UTF-16LE":         UTF16(binary.LittleEndian, mark+crlf),
		"UTF-16BE":         UTF16(binary.BigEndian, mark+text),
	}
}

// UTF16 encodes text without adding a byte order mark.
func UTF16(order binary.AppendByteOrder, text string) string {
	var file []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		file = order.AppendUint16(file, unit)
	}
	return string(file)
}
