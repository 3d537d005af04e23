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
func read(text string) ([]string, error) { return readWith(text, samplefile.Options{}) }

func readWith(text string, o samplefile.Options) (samples []string, err error) {
	o.Format, err = samplefile.Detect(strings.NewReader(text))
	if err != nil {
		return nil, err
	}
	o.Now, o.Newest = now, now
	o.Add = func(s *samplefile.Series, x storage.Sample) error {
		v := fmt.Sprint(x.V)
		if value.IsStaleNaN(x.V) {
			v = "stale"
		}
		samples = append(samples, fmt.Sprintf("%s %s %d", s.Labels, v, x.T))
		return nil
	}
	err = samplefile.Read(strings.NewReader(text), o)
	return samples, err
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	want := []string{`{__name__="a", room="Küche"} 1.5 1700000000123`, `{__name__="b"} 2 1700000099000`, `{__name__="b.c"} +Inf 1700000099000`}
	for format, clean := range map[string]string{
		"text":        "# HELP a \n# TYPE a gauge\na{room=\"Küche\",empty=\"\"} 1.5 1700000000123\nb 2\n{\"b.c\"} +Inf\n",
		"OpenMetrics": "# HELP a \n# TYPE a gauge\na{room=\"Küche\"} 1.5 1700000000.123\nb 2\n{\"b.c\"} +Inf\n# EOF\n",
		"JSON": `{"metric":{"room":"K\u00fcche","__name__":"a"},"values":[1.5],"timestamps":[1700000000123]}` + "\n" +
			`{"metric":{"__name__":"b"},"values":[2],"timestamps":[1700000099000],"more":true}` + "\n" +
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
		"a 1\nb{x=\"1\",x=\"2\"} 1\n":       `line 2.*occurs twice in .*x="1", x="2"`,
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
		`{"metric":{"__name__":"a"},"histograms":["CAU="],"timestamps":[1]}`: "invalid histogram",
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

func TestErrorsNameTheCause(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{`{"metric":{"__name__":"a"},"values":[1],"timestamps":[1700000000]}`, "seems to be in seconds.*--milliseconds"},
		{"{\n  \"metric\": {\n", "jq -c"},
		{"a 1 1700000000", "seems to be in seconds"},
		{"a 1 1700000000\n", "if the input is OpenMetrics, it may be cut off"},
		{"a 1 1700000000.5\n", "if the input is OpenMetrics, it may be cut off"},
		{"a_total 1 # {trace_id=\"x\"} 1\n", "if the input is OpenMetrics, it may be cut off"},
		{"# TYPE a info\n", "if the input is OpenMetrics, it may be cut off"},
		{"{__name__=\"a\", job=\"x\"} 2 1700000000000\n", "dump-openmetrics"},
		{"http.requests 1\n", "needs quotes"},
		{"http.requests 1\n# EOF\n", "needs quotes"},
		{"# TYPE http.requests counter\n", "needs quotes"},
		{"a{b=\"c\",service.name=\"x\"} 1\n", "needs quotes"},
		{"room-1 20\n", "needs quotes"},
		{"room.1 20\n", "needs quotes"},
		{"\x14\n\x02up\x18\x01\"\x0b\x12\t\t\x00\x00", "protobuf"},
		{"\x87\x01\n\x02up\x12\x04Help", "protobuf"},
		{"a{b=\"" + strings.Repeat("x", 17<<20) + "\"} 1\n", "line 1.*exceeds 8 MiB"},
		{`{"metric":{"b":"` + strings.Repeat("x", 17<<20) + `"},"values":[1],"timestamps":[1]}`, "line 1.*more than 1 MiB of labels"},
		{`{"values":[` + strings.Repeat("1,", 17<<20), "line 1.*max_rows_per_line"},
	} {
		_, err := read(c.text)
		require.Error(t, err, "%.100q", c.text)
		require.Regexp(t, c.want, err.Error(), "%.100q", c.text)
	}
}

func TestTimesOf1970(t *testing.T) {
	want := []string{`{__name__="a"} 1 0`, `{__name__="a"} 2 1700000000`}
	for text, needsConfirmation := range map[string]bool{
		"a 1 0\na 2 1700000000\n": true,
		`{"metric":{"__name__":"a"},"values":[1,2],"timestamps":[0,1700000000]}`: true,
		"a 1 0\na 2 1700000\n# EOF\n":                                            false,
	} {
		_, err := read(text)
		require.Equal(t, needsConfirmation, err != nil, text)
		got, err := readWith(text, samplefile.Options{Milliseconds: true})
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}

func TestUnquotedInfinities(t *testing.T) {
	got, err := read(`{"metric":{"__name__":"a","values":"[+Inf]"},"values":[+Inf,1, -Inf,"Infinity",NaN,null,-Infinity],"timestamps":[1,2,3,4,5,6,7]}`)
	require.NoError(t, err)
	for i, v := range []string{"+Inf", "1", "-Inf", "+Inf", "NaN", "stale", "-Inf"} {
		require.Equal(t, fmt.Sprintf(`{__name__="a", values="[+Inf]"} %s %d`, v, i+1), got[i])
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
