// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
)

const importPath = "/api/v1/import/prometheus"

func TestTextImport(t *testing.T) {
	i := newInstance(t, nil)
	seconds := time.Now().Unix() - 10
	// curl declares every body a form.
	got := i.form(http.MethodPost, importPath, fmt.Sprintf("# HELP a Apples.\n# TYPE a gauge\na 1\nb 2 %d123\n", seconds))
	require.Equal(t, http.StatusNoContent, got.code, got.text)
	require.NotEmpty(t, got.header.Get("X-Deucalion-Index"))
	require.Contains(t, i.get("/api/v1/query?query=a").text, `"1"]`)
	require.Contains(t, i.get("/api/v1/metadata?metric=a").text, `{"type":"gauge","unit":"","help":"Apples."`)

	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	fmt.Fprintf(z, "# TYPE c counter\nc_total 3 %d.5 # {trace_id=\"x\"} 1\n# EOF\n", seconds)
	require.NoError(t, z.Close())
	require.Contains(t, i.form(http.MethodPost, importPath, zipped.String()).text, "Content-Encoding: gzip")
	got = i.form(http.MethodPost, importPath, zipped.String(), "Content-Encoding", "gzip")
	require.Equal(t, http.StatusNoContent, got.code, got.text)
	require.Contains(t, i.get("/api/v1/query_exemplars?query=c_total").text, `"trace_id":"x"`)
	require.Equal(t, fmt.Sprintf(`{"metric":{"__name__":"b"},"values":[2],"timestamps":[%d123],"more":true}
{"metric":{"__name__":"c_total"},"values":[3],"timestamps":[%[1]d500]}

`, seconds), i.get("/api/v1/export?match[]=c_total&match[]=b&match[]=b").text)

	// As with remote write, a sample that only the cluster can reject does not fail the others.
	got = i.form(http.MethodPost, importPath, "b 1 1000\nd 1\n")
	require.Equal(t, http.StatusBadRequest, got.code)
	require.Contains(t, got.text, "written: 1\n\"deucalion import FILE\" takes samples of any age")
}

func TestTextImportStoresNothingOfABadRequest(t *testing.T) {
	i := newInstance(t, nil)
	for _, c := range []struct{ params, contentType, body, want string }{
		{body: "a 1\nb{ 2\n", want: "nothing was stored: line 2"},
		{body: "a 1\nb 2 99999999999999\n", want: "line 2, read as the text format: the time"},
		{body: "# HELP a Apples.a 1", want: "--data-binary"},
		{body: "a 1\n", contentType: "application/openmetrics-text; version=1.0.0", want: `the last line is not "# EOF"`},
		{body: "a 1\n", contentType: "application/vnd.google.protobuf; encoding=delimited", want: "protobuf, not text"},
		{body: fmt.Sprintf("a 5000023 %d\na 5000", time.Now().UnixMilli()), want: "cut off"},
		{body: "a 1\nb{c=\"\xe9\"} 1\n", want: `line 2, read as the text format: a label that is not UTF-8 in b{c="\xe9"}`},
		{body: "a 1\n", params: "?extra_label=x=y", want: "has no parameters"},
		{body: `{"metric":{"__name__":"a"},"values":[1],"timestamps":[1]}`, want: "deucalion import FILE"},
	} {
		got := i.do(http.MethodPost, importPath+c.params, c.body, "Content-Type", c.contentType)
		require.Equal(t, http.StatusBadRequest, got.code, c.body)
		require.Contains(t, got.text, c.want)
	}
	got := i.form(http.MethodPost, importPath, strings.Repeat("a 1\n", 8<<20+1))
	require.Equal(t, http.StatusRequestEntityTooLarge, got.code)
	require.Contains(t, got.text, "any size")
	require.Empty(t, i.series(t, "a"))
}

func TestTextImportMethods(t *testing.T) {
	i := newInstance(t, nil)
	got := i.do(http.MethodGet, importPath, "a 1\n")
	require.Equal(t, http.StatusMethodNotAllowed, got.code)
	require.Equal(t, "POST, PUT", got.header.Get("Allow"))
	require.Empty(t, i.series(t, "a"))
	require.Equal(t, http.StatusNoContent, i.do(http.MethodPut, importPath, "a 1\n").code)
	require.Len(t, i.series(t, "a"), 1)
}

func TestEmptyTextImportSucceeds(t *testing.T) {
	i := newInstance(t, nil)
	for _, body := range []string{"", "\n", "# TYPE a counter\n", "# EOF\n"} {
		got := i.form(http.MethodPost, importPath, body)
		require.Equal(t, http.StatusNoContent, got.code, "%q: %s", body, got.text)
	}
}

func TestExportFormatAndCompression(t *testing.T) {
	i := newInstance(t, nil)
	i.form(http.MethodPost, importPath, "a 1\n")
	const export = "/api/v1/export?match[]=a"
	got := i.get(export + "&format=prometheus")
	require.Equal(t, http.StatusBadRequest, got.code)
	require.Contains(t, got.text, "is not supported")

	got = i.get(export, "Accept-Encoding", "deflate, gzip, br")
	require.Equal(t, "gzip", got.header.Get("Content-Encoding"))
	unzipped, err := gzip.NewReader(strings.NewReader(got.text))
	require.NoError(t, err)
	text, err := io.ReadAll(unzipped)
	require.NoError(t, err)
	require.Equal(t, i.get(export).text, string(text))
}

func TestTextImportNeedsTheReceiver(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Write.EnableRemoteWrite = false })
	got := i.form(http.MethodPost, importPath, "a 1\n")
	require.Equal(t, http.StatusNotFound, got.code)
	require.Contains(t, got.text, "--web.enable-remote-write-receiver")
}
