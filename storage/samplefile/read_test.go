// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile_test

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/samplefile"
)

const now = 1_700_000_099_000

// read detects the format of text, and returns one line for each sample.
func read(text string) (samples []string, err error) {
	format, err := samplefile.Detect(strings.NewReader(text))
	if err != nil {
		return nil, err
	}
	err = samplefile.Read(strings.NewReader(text), samplefile.Options{
		Format: format, Now: now, Newest: now,
		Add: func(s *samplefile.Series, x storage.Sample) error {
			v := fmt.Sprint(x.V)
			if value.IsStaleNaN(x.V) {
				v = "stale"
			}
			samples = append(samples, fmt.Sprintf("%s %s %d", s.Labels, v, x.T))
			return nil
		},
	})
	return samples, err
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	want := []string{`{__name__="a", room="Küche"} 1.5 1700000000123`, `{__name__="b.c"} +Inf 1700000099000`}
	for format, clean := range map[string]string{
		"text":        "# HELP a \n# TYPE a gauge\na{room=\"Küche\",empty=\"\"} 1.5 1700000000123\n{\"b.c\"} +Inf\n",
		"OpenMetrics": "# HELP a \n# TYPE a gauge\na{room=\"Küche\"} 1.5 1700000000.123\n{\"b.c\"} +Inf\n# EOF\n",
		"JSON": `{"metric":{"room":"K\u00fcche","__name__":"a"},"values":[1.5],"timestamps":[1700000000123]}` + "\n" +
			`{ "timestamps": [ 1700000099000 ], "values": [ "Infinity" ], "metric": { "__name__": "b.c" } }` + "\n",
	} {
		utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(clean)
		require.NoError(t, err)
		for name, text := range map[string]string{
			"clean":            clean,
			"byte order mark":  "\ufeff" + clean,
			"UTF-16":           utf16,
			"CRLF":             strings.ReplaceAll(clean, "\n", "\r\n"),
			"no final newline": strings.TrimSuffix(clean, "\n"),
			"indented":         "\n  " + strings.ReplaceAll(clean, "\n", " \n\n\t"),
		} {
			got, err := read(text)
			require.NoError(t, err, "%s, %s", format, name)
			require.Equal(t, want, got, "%s, %s", format, name)
		}
		got, err := read(clean + clean)
		require.NoError(t, err, format)
		require.Equal(t, append(want, want...), got, "%s, concatenated", format)
	}
}

func TestBadLines(t *testing.T) {
	const object = `{"metric":{"__name__":"a"},"values":[1],"timestamps":[1]}` + "\n"
	for text, want := range map[string]string{
		"":                                  "found no samples",
		"# HELP a text# TYPE a gaugea 1":    "found no samples",
		"a 1\n\n# c\nb one\n":               `line 4, read as the text format: .*"one"`,
		"a 1\nb{x=\"1\",x=\"2\"} 1\n":       `line 2.*"x" occurs twice`,
		"a 1\n{x=\"1\"} 1\n":                "line 2.*metric name",
		"a 1\nb{x=\"1\n2\"} 1\n":            "line 2.*line break",
		"a 1\nb{x=\"K\xfcche\"} 1\n":        "line 2.*UTF-8",
		"a 1\n\x00\x00b 1\n":                "line 2 is not UTF-8 text",
		"\x28\xb5\x2f\xfd\x24":              "line 1 is not UTF-8 text, and only gzip",
		"a 1 1700000000\n":                  "line 1.*seems to be in seconds",
		"a 1 1700000000000\n# EOF\n":        "line 1, read as OpenMetrics: .*in the future",
		"a 1 1\n# EOF\nb 1 1\n":             "line 3.*OpenMetrics ends in line 2",
		object + object[:40]:                "line 2, read as JSON lines: .*unexpected EOF",
		object + object[:len(object)-2]:     "line 2.*unexpected EOF",
		object[:len(object)-1] + object:     "line 1.*after top-level value",
		object + `{"error":"canceled"}`:     "line 2.*the export has failed: canceled",
		`{"values":[1],"timestamps":[1]}`:   "line 1.*no metric name",
		`{"values":[1,2],"timestamps":[1]}`: "2 values, but 1 timestamps",
		`{"values":["x"]}`:                  `/values/0.*"x"`,
		`{"histograms":["?"]}`:              "/histograms/0.*base64",
		`{"nan":"0"}`:                       "bits of a NaN",
		`{"metric":{"__name__":"a"},"histograms":["CAU="],"timestamps":[1]}`: "invalid timestamp or histogram",
	} {
		_, err := read(text)
		require.Error(t, err, "%q", text)
		require.Regexp(t, want, err.Error(), "%q", text)
	}
}

// The type of a family changes its labels, also beyond the piece of the input that declares it.
func TestLongInput(t *testing.T) {
	for _, end := range []string{"", "# EOF\n"} {
		const lines = 40_000
		text := "# TYPE h histogram\n" + strings.Repeat("h_bucket{le=\"1\"} 1\n", lines)
		got, err := read(text + "# TYPE g gauge\nh_bucket{le=\"1\"} 1\n" + end)
		require.NoError(t, err)
		require.Len(t, got, lines+1)
		require.Contains(t, got[lines-1], `le="1.0"`)
		require.Contains(t, got[lines], `le="1"`)

		_, err = read(text + "h_bucket{\n" + text + end)
		require.ErrorContains(t, err, fmt.Sprintf("line %d,", lines+2))
	}
}

func TestJSONValuesAreExact(t *testing.T) {
	var got []uint64
	line := `{"metric":{"__name__":"a"},"values":[null,"NaN",-0,9007199254.740993,"-Infinity"],"timestamps":[-1,0,1,2,3],"nan":"fff8000000000000"}`
	err := samplefile.Read(strings.NewReader(line), samplefile.Options{
		Format: samplefile.JSONLines, Newest: now,
		Add: func(_ *samplefile.Series, x storage.Sample) error {
			got = append(got, math.Float64bits(x.V))
			return nil
		},
	})
	require.NoError(t, err)
	require.Equal(t, []uint64{value.StaleNaN, 0xfff8 << 48, 1 << 63, math.Float64bits(9007199254.740993), math.Float64bits(math.Inf(-1))}, got)
}
