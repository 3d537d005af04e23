// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/minio/minio-go/v7/pkg/signer"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

// openLogged returns the bucket that a configuration describes, and the warnings about it.
func openLogged(t *testing.T, format string, args ...any) (objstore.Bucket, string) {
	t.Helper()
	var log strings.Builder
	b, err := openConfig(fmt.Appendf(nil, format, args...), slog.New(slog.NewTextHandler(&log, nil)))
	require.NoError(t, err)
	return b, log.String()
}

func openMockS3(t *testing.T, server *httptest.Server, more string) objstore.Bucket {
	t.Helper()
	b, _ := openLogged(t, "type: S3\nprefix: eu\nconfig: {bucket: metrics, endpoint: %q, region: r, insecure: true, access_key: key, secret_key: secret, max_retries: 1, %s}",
		server.Listener.Addr(), more)
	return b
}

func TestWarnsAboutMissingDirectory(t *testing.T) {
	const config = "{type: FILESYSTEM, prefix: eu, config: {directory: %q}}"
	dir := t.TempDir()
	_, log := openLogged(t, config, dir)
	require.Empty(t, log, "a new prefix is no typo")

	b, log := openLogged(t, config, dir+"/typo")
	require.Contains(t, log, "does not exist")
	require.Contains(t, log, dir+"/typo")
	require.NoDirExists(t, dir+"/typo")
	require.NoError(t, b.Upload(t.Context(), "object", strings.NewReader("x")))
	require.FileExists(t, dir+"/typo/eu/object")
}

func TestProviderErrors(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasSuffix(r.URL.Path, "/empty"):
			w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
		case strings.HasSuffix(r.URL.Path, "/missing"):
			w.Header().Set("X-Ms-Error-Code", "BlobNotFound")
			w.WriteHeader(http.StatusNotFound)
		default:
			w.Header().Set("X-Ms-Error-Code", "AuthorizationPermissionMismatch")
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer server.Close()
	s3 := openMockS3(t, server, "")
	azure, _ := openLogged(t, "type: AZURE\nprefix: eu\nconfig: {container: metrics, storage_account: a, storage_create_container: false, "+
		"storage_connection_string: 'AccountName=a;AccountKey=Zm9v;BlobEndpoint=%s/a'}", server.URL)
	ctx := t.Context()
	for _, b := range []objstore.Bucket{s3, azure} {
		_, err := b.Get(ctx, "missing")
		require.True(t, b.IsObjNotFoundErr(fmt.Errorf("wrapped: %w", err)), "%v", err)
		require.NoError(t, b.Delete(ctx, "missing"))

		r, err := b.Get(ctx, "empty")
		require.NoError(t, err)
		text, err := io.ReadAll(r)
		require.NoError(t, err)
		require.Empty(t, text)
		require.NoError(t, r.Close())

		_, got := b.Get(ctx, "x")
		_, gotRange := b.GetRange(ctx, "x", 1, 1)
		_, exists := b.Exists(ctx, "x")
		for want, err := range map[string]error{
			`get "eu/x"`: got, `get range of "eu/x"`: gotRange, `stat "eu/x"`: exists, `delete "eu/x"`: b.Delete(ctx, "x"),
			`upload "eu/x"`: b.Upload(ctx, "x", strings.NewReader("x")), `list "eu/x/"`: b.Iter(ctx, "x", nil),
		} {
			require.ErrorContains(t, err, want+` in bucket "metrics"`)
			require.True(t, b.IsAccessDeniedErr(err), "%v", err)
			require.False(t, b.IsObjNotFoundErr(err))
			require.NotContains(t, fmt.Sprintf("%+v", err), ".go:", "no stack trace")
		}
	}

	down := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer down.Close()
	_, err := openMockS3(t, down, "").Get(ctx, "x")
	require.ErrorAs(t, err, new(net.Error))
}

func TestS3SignatureVersion(t *testing.T) {
	for _, v2 := range []bool{false, true} {
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			assert.Empty(t, r.URL.RawQuery, "an upload of known size is one request")
			body, err := io.ReadAll(r.Body)
			assert.NoError(t, err)
			got := r.Header.Get("Authorization")
			if !v2 {
				assert.Contains(t, got, "AWS4-HMAC-SHA256")
				return
			}
			assert.Equal(t, "samples", string(body))
			assert.Equal(t, signer.SignV2(*r, "key", "secret", false).Header.Get("Authorization"), got)
		}))
		defer server.Close()
		b := openMockS3(t, server, fmt.Sprint("signature_version2: ", v2))
		require.NoError(t, b.Upload(t.Context(), "x", strings.NewReader("samples")))
	}
}

func openMockAzure(t *testing.T, server *httptest.Server, more string) objstore.Bucket {
	t.Helper()
	b, _ := openLogged(t, "type: AZURE\nconfig: {container: metrics, storage_account: a, pipeline_config: {retry_delay: 1ms}, "+
		"storage_connection_string: 'AccountName=a;AccountKey=Zm9v;BlobEndpoint=%s/a', %s}", server.URL, more)
	return b
}

// A node opens its bucket before it starts to scrape and alert.
func TestOpenSendsNoRequest(t *testing.T) {
	handler := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("request: %s %s", r.Method, r.URL) })
	server := httptest.NewServer(handler)
	defer server.Close()
	openMockS3(t, server, "")
	openMockAzure(t, server, "")
	openGCS(t, handler, "")
}

func TestAzureCreatesContainerOnFirstUse(t *testing.T) {
	var exists atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch {
		case r.Method == http.MethodPut && r.URL.Path == "/a/metrics":
			exists.Store(true)
			w.WriteHeader(http.StatusCreated)
		case exists.Load():
			assert.Equal(t, "samples", string(body))
			w.WriteHeader(http.StatusCreated)
		default:
			w.Header().Set("X-Ms-Error-Code", "ContainerNotFound")
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer server.Close()
	upload := func(b objstore.Bucket) error { return b.Upload(t.Context(), "x", strings.NewReader("samples")) }
	require.ErrorContains(t, upload(openMockAzure(t, server, "storage_create_container: false")), "ContainerNotFound")
	b := openMockAzure(t, server, "max_retries: 1")
	require.NoError(t, upload(b))
	exists.Store(false)
	require.ErrorContains(t, upload(b), "ContainerNotFound", "a lost container is not replaced")
}
