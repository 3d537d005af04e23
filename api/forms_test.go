// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"bytes"
	"errors"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster"
)

// A malformed parameter must be reported instead of ignored, because ignoring it would change the
// result.
func TestMalformedFormIsRejected(t *testing.T) {
	i := newInstance(t, nil)
	i.write(t, "a", 1)
	const text = "error parsing form values"
	for _, a := range []response{
		i.get("/api/v1/series?match[]=a&start=%zz"), i.get("/federate?match[]=a&match[]=%zz"),
		i.form(http.MethodPost, "/api/v1/series", "match[]=a&start=%zz"),
		i.do(http.MethodPost, "/api/v1/labels", "--x\r\nnothing", "Content-Type", "multipart/form-data; boundary=x"),
		i.form(http.MethodPost, "/api/v1/series", "consistency=local&match[]=a&start=%zz"),
		i.form(http.MethodPost, "/api/v1/query", "query=1%2B1&time=%zz"), i.get("/api/v1/query?query=1%2B1&time=%zz"),
		i.get("/api/v1/labels?match[]=b;limit=1"), i.form(http.MethodPost, "/api/v1/labels", "match[]=b&x=%"),
	} {
		require.Equal(t, 400, a.code, a.text)
		require.Contains(t, a.text, text)
	}
	// Prometheus ignores forms larger than 10 MB, which a dashboard variable with many values can
	// produce.
	long := "match[]=b" + strings.Repeat("x", 11<<20)
	require.JSONEq(t, `{"status":"success","data":[]}`, i.form(http.MethodPost, "/api/v1/labels", long).text)
	require.Equal(t, 413, i.form(http.MethodPost, "/api/v1/labels", long+long+long).code)
}

// multipartForm returns a form with a query and a file that no handler reads.
func multipartForm(t *testing.T, fileBytes int) (body []byte, contentType string) {
	t.Helper()
	var b bytes.Buffer
	m := multipart.NewWriter(&b)
	require.NoError(t, m.WriteField("query", "1+1"))
	require.NoError(t, m.WriteField("consistency", "local"))
	file, err := m.CreateFormFile("file", "x")
	require.NoError(t, err)
	_, err = file.Write(make([]byte, fileBytes))
	require.NoError(t, err)
	require.NoError(t, m.Close())
	return b.Bytes(), m.FormDataContentType()
}

func TestFilesInForms(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	noFiles := func() {
		t.Helper()
		files, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, files)
	}
	i := newInstance(t, nil)
	require.Equal(t, 200, i.get("/api/v1/query?query=1").code)
	server := httptest.NewServer(i.handler)
	t.Cleanup(server.Close)
	i.Set(state{Staleness: time.Hour, ReadIndexErr: cluster.ErrNoLeader}) // Only local reads can succeed.
	body, contentType := multipartForm(t, 20<<20)
	for _, path := range []string{"/api/v1/query", "/api/v1/labels", "/api/v1/format_query"} {
		res, err := server.Client().Post(server.URL+path, contentType, bytes.NewReader(body))
		require.NoError(t, err)
		text, err := io.ReadAll(res.Body)
		require.NoError(t, errors.Join(err, res.Body.Close()))
		require.Equal(t, 200, res.StatusCode, "%s: %s", path, text)
	}
	server.Close() // Close waits for all handlers to return.
	noFiles()

	body, contentType = multipartForm(t, 40<<20)
	for _, path := range []string{"/api/v1/query", "/api/v1/labels", "/api/v1/admin/tsdb/snapshot"} {
		a := i.do(http.MethodPost, path, string(body), "Content-Type", contentType)
		require.Equal(t, 413, a.code, "%s: %s", path, a.text)
		require.Equal(t, "bad_data", a.json(t)["errorType"])
		noFiles()
	}
}

// formTypes are the content types that clients send even for bodies that are not forms. curl sends
// the first with --data-binary and the second with -F.
var formTypes = []string{formType, "multipart/form-data; boundary=x"}

func TestImportWithAnyContentType(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Site.RoutePrefix = "/p" })
	i.Set(state{ImportIndex: 7})
	for _, typ := range append(formTypes, "application/x-tar", "") {
		for _, method := range []string{http.MethodPost, http.MethodPut} {
			a := i.do(method, "/p/api/v1/admin/tsdb/import", "blocks", "Content-Type", typ)
			require.Equal(t, 200, a.code, a.text)
			require.Contains(t, a.text, `"samples":6,`, "%s %q: wrong number of body bytes received", method, typ)
		}
	}
}

func TestRawBodiesAreNotParsedAsForms(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Write.EnableOTLP = true })
	last := i.write(t, "m", 1)
	read := readRequest(t, last, last, nil, &prompb.LabelMatcher{Name: "__name__", Value: "m"})
	for _, typ := range formTypes {
		a := i.do(http.MethodPost, "/api/v1/read", read, "Content-Type", typ)
		require.Equal(t, 200, a.code, a.text)
		require.Greater(t, len(a.text), 10)
		a = i.do(http.MethodPost, "/api/v2/admin/tsdb/delete_series", `{"matchers": [{"name": "__name__", "value": "none"}]}`, "Content-Type", typ)
		require.Equal(t, 200, a.code, a.text)
		for _, path := range []string{"/api/v1/write", "/api/v1/otlp/v1/metrics"} {
			a = i.do(http.MethodPost, path, "x", "Content-Type", typ)
			require.Contains(t, a.text, "application/x-protobuf", path)
		}
	}
}
