// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package encoding

import (
	"math"
	"testing"
	"unicode/utf8"

	"github.com/prometheus/prometheus/model/labels"
	v1 "github.com/prometheus/prometheus/web/api/v1"
	"github.com/stretchr/testify/require"
)

// Label values and label sets are encoded to the same bytes as in Prometheus.
func TestListEncoding(t *testing.T) {
	texts := []string{"", "\u2028"}
	for i := range rune(1000) {
		if i != '\b' && i != '\f' {
			texts = append(texts, string(i), "a"+string(i))
		}
	}
	for _, resp := range listResponses(texts) {
		want, got := encodeBothWays(t, resp)
		require.Equal(t, want, got)
	}
}

// Prometheus has other escapes for two control characters, and sends invalid UTF-8 in label sets.
// A client must decode the same text.
func TestListEncodingOfOddText(t *testing.T) {
	texts := []string{"\b", "a\fb", "a\xe2\x82", "\xed\xa0\x80\"<"}
	for i := utf8.RuneSelf; i <= math.MaxUint8; i++ {
		texts = append(texts, string([]byte{byte(i)}))
	}
	for _, resp := range listResponses(texts) {
		want, got := encodeBothWays(t, resp)
		require.True(t, utf8.ValidString(got))
		require.JSONEq(t, want, got)
	}
}

func listResponses(texts []string) []*v1.Response {
	sets := []labels.Labels{labels.EmptyLabels()}
	for _, text := range texts {
		sets = append(sets, labels.FromStrings("a"+text, "1", "z", text))
	}
	warnings := []string{`"data":[`}
	return []*v1.Response{
		{Data: texts, Warnings: warnings}, {Data: sets, Warnings: warnings}, {Data: texts[:1], Infos: warnings}, {Data: texts}, {Data: sets[:1]},
	}
}

// encodeBothWays returns the encodings of a successful response by Prometheus and by this package.
func encodeBothWays(t *testing.T, resp *v1.Response) (stock, own string) {
	t.Helper()
	resp.Status = "success"
	want, err := v1.JSONCodec{}.Encode(resp)
	require.NoError(t, err)
	got, err := Codec{}.Encode(resp)
	require.NoError(t, err)
	return string(want), string(got)
}
