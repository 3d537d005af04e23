// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package textfile

import (
	"encoding/binary"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

func TestFilesAsSaved(t *testing.T) {
	const text = "größe\n😀"
	for name, file := range filetest.AsSaved(text + "\n") {
		got, err := DecodePlain([]byte(file))
		require.NoError(t, err, name)
		require.Equal(t, text, strings.TrimSuffix(got, "\n"), name)
		require.Equal(t, file[0] != text[0], HasByteOrderMark([]byte(file)), name)
	}
	for file, want := range map[string]string{
		"": "", "a": "a", "\xff\xfe": "", "a\rb": "a\nb", "caf\xe9": "caf\xe9", "\ufffd": "\ufffd",
		"\ufeff\ufeffa\n\ufeffb": "a\nb",
	} {
		got, err := DecodePlain([]byte(file))
		require.NoError(t, err, "%q", file)
		require.Equal(t, want, got)
	}
}

func TestUndecodableFilesAreRejected(t *testing.T) {
	wide := filetest.UTF16(binary.LittleEndian, "\ufeffa\nb")
	for file, want := range map[string]string{
		filetest.UTF16(binary.LittleEndian, "a\n"): "line 1: zero byte",
		filetest.UTF16(binary.BigEndian, "a\n"):    "line 1: zero byte",
		"\xff\xfe\x00\x00a\x00\x00\x00":            "line 1: zero byte",
		"\x00\x00\xfe\xff\x00\x00\x00a":            "line 1: zero byte",
		"first\nsecond\x00":                        "line 2: zero byte",
		wide + "c":                                 "line 2: invalid or truncated UTF-16",
		wide + "\x3d\xd8c\x00":                     "line 2: invalid or truncated UTF-16",
	} {
		_, err := DecodePlain([]byte(file))
		require.ErrorContains(t, err, want, "%q", file)
	}
}
