// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package residue

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/url"
	"slices"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"
)

func TestFindsEncodedText(t *testing.T) {
	const text = "<jane.doe@example.org>"
	// The repetitions keep a compressor from storing the text as it is.
	plain := slices.Concat(bytes.Repeat([]byte("<jane.doe example.org> "), 50), []byte(text))
	compress := func(open func(io.Writer) io.WriteCloser) []byte {
		var b bytes.Buffer
		w := open(&b)
		_, err := w.Write(plain)
		require.NoError(t, err)
		require.NoError(t, w.Close())
		return slices.Concat([]byte("before"), b.Bytes(), []byte("after"))
	}
	quoted, err := json.Marshal(text)
	require.NoError(t, err)
	for name, data := range map[string][]byte{
		"JSON":          quoted,
		"URL":           []byte(url.QueryEscape(text)),
		"base64":        base64.StdEncoding.AppendEncode([]byte("x"), plain),
		"nested":        base64.StdEncoding.AppendEncode(nil, quoted),
		"Snappy block":  snappy.Encode(nil, plain),
		"Snappy stream": compress(func(w io.Writer) io.WriteCloser { return snappy.NewBufferedWriter(w) }),
		"gzip":          compress(func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) }),
		"zstd": compress(func(w io.Writer) io.WriteCloser {
			z, err := zstd.NewWriter(w)
			require.NoError(t, err)
			return z
		}),
	} {
		require.NotContains(t, string(data), text, name)
		require.True(t, Contains(data, text), name)
		require.False(t, Contains(data, "<john.doe@example.org>"), name)
	}
}
