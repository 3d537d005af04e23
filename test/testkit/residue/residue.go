// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package residue finds a text in files, including in the encodings that hide it from grep.
package residue

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"
)

// maxDepth limits the nesting of encodings.
const maxDepth = 3

// Files returns the paths, relative to dir, of the files that contain text. It reads every byte, so it
// also finds truncated log entries and free pages, which the program itself no longer reads.
func Files(t testing.TB, dir, text string) (found []string) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var data []byte
		if err == nil && e.Type().IsRegular() {
			data, err = os.ReadFile(path)
		}
		if errors.Is(err, fs.ErrNotExist) { // A running node has removed the file.
			return nil
		}
		if err == nil && Contains(data, text) {
			path, err = filepath.Rel(dir, path)
			found = append(found, path)
		}
		return err
	}))
	return found
}

// Contains reports whether data has text, either plain or within base64, JSON or URL escapes, gzip,
// zstd or Snappy.
func Contains(data []byte, text string) bool {
	return contains(bytes.TrimRight(data, "\x00"), data, []byte(text), maxDepth)
}

// contains searches data. trimmed omits the zeros of a preallocated file, which are slow to decode.
func contains(trimmed, data, text []byte, depth int) bool {
	if bytes.Contains(trimmed, text) {
		return true
	}
	if depth == 0 {
		return false
	}
	decoded := decompress(data)
	decoded = append(decoded, decodeBase64(trimmed, len(text))...)
	unescaped := escape.ReplaceAllFunc(trimmed, unescape)
	if len(unescaped) != len(trimmed) {
		decoded = append(decoded, unescaped)
	}
	for _, d := range decoded {
		if contains(d, d, text, depth-1) {
			return true
		}
	}
	return false
}

var escape = regexp.MustCompile(`\\u[0-9a-fA-F]{4}|\\["\\]|%[0-9a-fA-F]{2}`)

func unescape(b []byte) []byte {
	s, err := strconv.Unquote(`"` + string(b) + `"`)
	if b[0] == '%' {
		s, err = url.PathUnescape(string(b))
	}
	if err != nil {
		return b
	}
	return []byte(s)
}

// decodeBase64 decodes each run of base64 characters that is long enough, at all four alignments.
func decodeBase64(data []byte, minBytes int) (out [][]byte) {
	isOther := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '+' && r != '/'
	}
	for run := range bytes.FieldsFuncSeq(data, isOther) {
		for skip := 0; skip < 4 && len(run)-skip >= minBytes; skip++ {
			decoded, _ := base64.RawStdEncoding.AppendDecode(nil, run[skip:]) // The last byte may be left over.
			out = append(out, decoded)
		}
	}
	return out
}

// decompress returns the contents of the compressed streams at any offset of data. The Snappy block
// format has no magic number, so it is only recognized if it is all of data.
func decompress(data []byte) (out [][]byte) {
	for magic, read := range map[string]func(io.Reader) []byte{
		"\x1f\x8b\x08":           readGzip,
		"\x28\xb5\x2f\xfd":       readZstd,
		"\xff\x06\x00\x00sNaPpY": func(r io.Reader) []byte { return readAll(snappy.NewReader(r)) },
	} {
		for rest := data; bytes.Contains(rest, []byte(magic)); rest = rest[1:] {
			rest = rest[bytes.Index(rest, []byte(magic)):]
			out = append(out, read(bytes.NewReader(rest)))
		}
	}
	const maxRatio = 32 // Snappy cannot compress better, so a larger length is not one.
	if n, err := snappy.DecodedLen(data); err == nil && n <= maxRatio*len(data) {
		if block, err := snappy.Decode(nil, data); err == nil {
			out = append(out, block)
		}
	}
	return out
}

func readGzip(r io.Reader) []byte {
	z, err := gzip.NewReader(r)
	if err != nil {
		return nil
	}
	return readAll(z)
}

func readZstd(r io.Reader) []byte {
	z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil
	}
	defer z.Close()
	return readAll(z)
}

// readAll ignores errors, because other data may follow a stream.
func readAll(r io.Reader) []byte {
	b, _ := io.ReadAll(r)
	return b
}
