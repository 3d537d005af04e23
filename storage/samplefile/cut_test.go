// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile_test

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/samplefile"
)

func TestEveryCutIsRefused(t *testing.T) {
	const first = "orders_total{shop=\"north\"} 5000023 1700000000000\n"
	for name, c := range map[string]struct {
		start, rest string
		// endsAnywhere is set if nothing can tell the first lines from a whole file.
		endsAnywhere bool
	}{
		"text": {
			start: first, endsAnywhere: true,
			rest: "orders_total{shop=\"K\xfcche\"} 5000024 1700000060000\n# HELP b Bananas.\nb{shop=\"Küche\"} 1.5e+06 1700000060000\n",
		},
		"first timestamp": {start: "a 1 ", rest: "1700000000000\n"},
		"OpenMetrics":     {rest: "1700000000\n# HELP b Bananas.\nb 2 1700000000.5\n# EOF\n", start: "# TYPE a gauge\na 1 "},
		"export": {rest: `{"metric":{"__name__":"a"},"values":[1],"timestamps":[1],"more":true}` + "\n" +
			`{"metric":{"__name__":"b","c":"` + "\xfc" + `"},"values":[+Inf],"timestamps":[1],"more":true}` + "\n" +
			`{"metric":{"__name__":"c"},"values":[1],"timestamps":[1]}` + "\n"},
	} {
		for _, lineBreak := range []string{"\n", "\r\n"} {
			start := strings.ReplaceAll(c.start, "\n", lineBreak)
			whole := start + strings.ReplaceAll(c.rest, "\n", lineBreak)
			for size := len(start) + 1; size <= len(whole); size++ {
				text, lost := whole[:size], whole[size:]
				_, err := readWith(text, samplefile.Options{Defects: &samplefile.Defects{}})
				atLineEnd := strings.HasSuffix(text, "\n") || strings.HasPrefix(strings.TrimPrefix(lost, "\r"), "\n")
				switch {
				case strings.TrimSpace(lost) == "":
					require.NoError(t, err, "%s: %q", name, text)
				case !atLineEnd || !c.endsAnywhere:
					require.ErrorContains(t, err, "cut off", "%s: %q", name, text)
				}
			}
		}
	}
}

func TestWholeFilesAreNotTakenForCutOnes(t *testing.T) {
	const announcing = `{"metric":{"__name__":"a"},"values":[1],"timestamps":[1],"more":true}` + "\n"
	for _, text := range []string{
		"a 1",
		"a 1\nb 2",
		"a 1 1700000000000",
		"a 1 0\na 2 60000",
		"a 1 1700000000000\nb 2\n",
		"a 1 60000\r\na 2 0\r",
		"a 1\n# The end",
		"a 1\n# HELP b Bananas.\n# TYPE b counter",
		announcing + "\n",
	} {
		_, err := read(text)
		require.NoError(t, err, "%q", text)
	}
}

func TestAFailedReadBlamesNoLine(t *testing.T) {
	interrupted := errors.New("interrupted")
	for format, text := range map[samplefile.Format]string{
		samplefile.Text:        "a 1\nb{c=",
		samplefile.OpenMetrics: "a 1\nb{c=",
		samplefile.JSONLines:   `{"metric":{"__na`,
	} {
		err := samplefile.Read(io.MultiReader(strings.NewReader(text), iotest.ErrReader(interrupted)), samplefile.Options{
			Format: format, Add: func(*samplefile.Series, storage.Sample) error { return nil },
		})
		require.Equal(t, interrupted, err, format)
	}
}
