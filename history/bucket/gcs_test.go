// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

// openGCS opens a bucket on a local server, with a key whose tokens come from the same server. The
// test fails if the SDK asks the metadata server, which is replaced by a local one too.
func openGCS(t *testing.T, handler http.Handler, more string) objstore.Bucket {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	isolateGCS(t, server.URL)
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	require.NoError(t, err)
	account, err := json.Marshal(map[string]string{
		"type": "service_account", "client_email": "test@example.invalid", "token_uri": server.URL + "/token",
		"private_key": string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})),
	})
	require.NoError(t, err)
	b, _ := openLogged(t, "type: GCS\nconfig:\n  bucket: metrics\n  service_account: |-\n    %s\n%s", account, more)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return TimeoutBucket{b}
}

func isolateGCS(t *testing.T, endpoint string) {
	metadata := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("request to the metadata server: %s", r.URL)
	}))
	t.Cleanup(metadata.Close)
	t.Setenv("GCE_METADATA_HOST", metadata.Listener.Addr().String())
	t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", "")
	t.Setenv("STORAGE_EMULATOR_HOST", endpoint)
}

func newFakeGCS() *fakeGCS {
	return &fakeGCS{objects: map[string]gcsObject{}, partial: map[string][]byte{}}
}

// This covers listings, range reads and conditional writes.
func TestGCSAcceptance(t *testing.T) {
	objstore.AcceptanceTest(t, openGCS(t, newFakeGCS(), "  use_grpc: true"))
}

func TestGCSBlocks(t *testing.T) {
	fake, ctx := newFakeGCS(), t.Context()
	fake.objects["eu/"] = gcsObject{generation: 1} // A folder made in the Cloud Console.
	b := openGCS(t, fake, "  chunk_size_bytes: 262144\nprefix: eu")
	samples := strings.Repeat("samples", 100_000) // Three chunks.
	m, err := Upload(ctx, b, blockDir(t, samples), Meta{}, 7)
	require.NoError(t, err)
	require.NoError(t, Verify(ctx, b, m))
	ids, err := IDs(ctx, b)
	require.NoError(t, err)
	require.Len(t, ids, 1)
	dir := t.TempDir()
	require.NoError(t, Download(ctx, b, m.ULID, dir))
	got, err := os.ReadFile(filepath.Join(dir, "index"))
	require.NoError(t, err)
	require.True(t, samples == string(got))

	index := m.ULID.String() + "/index"
	require.NoError(t, b.Upload(ctx, index, strings.NewReader(strings.ToUpper(samples))))
	require.ErrorIs(t, Verify(ctx, b, m), ErrCorrupt)
	require.NoError(t, b.Delete(ctx, index))
	require.ErrorIs(t, Check(ctx, b, m), ErrCorrupt)
	require.NoError(t, Delete(ctx, b, m.ULID, false))
	require.NoError(t, b.Iter(ctx, "", func(name string) error {
		t.Errorf("unexpected entry %q", name)
		return nil
	}))
}

func TestGCSErrors(t *testing.T) {
	fake, ctx := newFakeGCS(), t.Context()
	b := openGCS(t, fake, "")
	_, found, err := Get(ctx, b, "missing")
	require.NoError(t, err)
	require.False(t, found)
	require.NoError(t, b.Delete(ctx, "missing"))

	fake.failWith(http.StatusServiceUnavailable)
	require.NoError(t, b.Upload(ctx, "empty", strings.NewReader("")), "uploads are retried")
	err = b.Upload(ctx, "empty", io.MultiReader(strings.NewReader("half"), iotest.ErrReader(io.ErrClosedPipe)))
	require.ErrorIs(t, err, io.ErrClosedPipe)
	text, found, err := Get(ctx, b, "empty")
	require.NoError(t, err)
	require.True(t, found)
	require.Empty(t, text)

	for want, call := range map[string]func() error{
		`get "x"`:          func() error { _, err := b.Get(ctx, "x"); return err },
		`get range of "x"`: func() error { _, err := b.GetRange(ctx, "x", 1, 1); return err },
		`stat "x"`:         func() error { _, err := b.Exists(ctx, "x"); return err },
		`delete "x"`:       func() error { return b.Delete(ctx, "x") },
		`upload "x"`:       func() error { return b.Upload(ctx, "x", strings.NewReader("x")) },
		`list "x/"`:        func() error { return b.Iter(ctx, "x", nil) },
	} {
		fake.failWith(http.StatusForbidden)
		err := call()
		require.ErrorContains(t, err, want+` in bucket "metrics"`)
		require.True(t, b.IsAccessDeniedErr(err), "%v", err)
		require.False(t, b.IsObjNotFoundErr(err))
	}

	fake.failWith(http.StatusNotFound)
	_, err = List(ctx, b, slog.New(slog.DiscardHandler))
	require.ErrorContains(t, err, "bucket doesn't exist", "a missing bucket must not look empty")
}

func TestGCSOutage(t *testing.T) {
	fake := newFakeGCS()
	b := openGCS(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasSuffix(r.URL.Path, "/hangs"):
			<-r.Context().Done()
		case strings.HasSuffix(r.URL.Path, "/drops"):
			panic(http.ErrAbortHandler)
		default:
			fake.ServeHTTP(w, r)
		}
	}), "  max_retries: 1")
	_, err := b.Get(t.Context(), "drops")
	require.ErrorAs(t, err, new(net.Error))
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err = b.Get(ctx, "hangs")
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

func TestGCSCredentialErrors(t *testing.T) {
	server := httptest.NewServer(newFakeGCS())
	defer server.Close()
	isolateGCS(t, server.URL)
	_, err := Open([]byte("type: GCS\nconfig: {bucket: metrics}"))
	require.ErrorContains(t, err, "needs explicit credentials")
	_, err = Open([]byte("type: GCS\nconfig: {bucket: metrics, service_account: /key.json}"))
	require.ErrorContains(t, err, "JSON content of a key file")
}
