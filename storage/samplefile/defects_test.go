// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/samplefile"
)

func TestDefectiveSeriesAreSkippedAndCounted(t *testing.T) {
	const text = "a{b=\"caf\xe9\"} 1 1\ngood 1 1\na{b=\"\xfc\"} 1 1\na{b=\"caf\xe9\"} 1 2\na{b=\"1\",b=\"2\"} 1 1\n"
	line := func(metric string) string {
		return `{"metric":{` + metric + `},"values":[1,+Inf],"timestamps":[1,2]}` + "\n"
	}
	fromText := []string{
		`1 samples of 1 series have a label name that occurs twice, such as {__name__="a", b="1", b="2"} in line 5`,
		`3 samples of 2 series have a label that is not UTF-8, such as a{b="caf\xe9"} in line 1`,
	}
	for _, c := range []struct {
		text string
		want []string
	}{
		{text, fromText},
		{text + "# EOF\n", fromText},
		{
			strings.Repeat(line(`"__name__":"caf`+"\xe9"+`"`), 2) + line(`"b":"1"`) + line(`"__name__":"a","":"1"`) + line(`"b":"1","b":"2"`) +
				`{"metric":{"__name__":"h"},"histograms":["CAU="],"timestamps":[1]}` + "\n" +
				`{"metric":{"__name__":"good"},"values":[1],"timestamps":[1]}`,
			[]string{
				`2 samples of 1 series have a label name that occurs twice, such as {"b":"1","b":"2"} in line 5`,
				`4 samples of 1 series have a label that is not UTF-8, such as {"__name__":"caf\xe9"} in line 1`,
				`2 samples of 1 series have a label without a name, such as {""="1", __name__="a"} in line 4`,
				`1 samples of 1 series have an invalid histogram, such as {__name__="h"} in line 6`,
				`2 samples of 1 series have no metric name, such as {b="1"} in line 3`,
			},
		},
	} {
		var defects samplefile.Defects
		got, err := readWith(c.text, samplefile.Options{Defects: &defects})
		require.NoError(t, err)
		require.Len(t, got, 1)
		require.Contains(t, got[0], `{__name__="good"} 1 1`)
		require.Equal(t, c.want, defects.Describe())
	}
}

func TestMalformedLinesAreNeverSkipped(t *testing.T) {
	for _, text := range []string{
		"a 1\nb{c=\"\xe9\"}\n",
		"a 1\nb{c=\"\xe9\nb\"} 1\n",
		"a 1\nb 1\xe9\n",
		"a 1\nb_total 1 # {c=\"\xe9\"} 1\n# EOF\n",
		`{"metric":{"__name__":"` + "\xe9" + `"},"values":[1,2],"timestamps":[1]}`,
		`{"metric":{"__name__":"a"},"values":[1],"values":[2],"timestamps":[1]}`,
	} {
		_, err := readWith(text, samplefile.Options{Defects: &samplefile.Defects{}})
		require.Error(t, err, "%q", text)
	}
}
