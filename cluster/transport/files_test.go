// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"hash/crc32"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

var bigFile = strings.Repeat("c", 300_000)

// testServer serves set "x" of kind "test" with the files a/b and big. Its directory also holds a
// file that is not part of the set.
type testServer struct {
	*FileServer
	dir      string
	released int
	url      string
	get      func(path string, offset string) (int, string)
}

func serve(t *testing.T, keep time.Duration, rate int64) *testServer {
	s := &testServer{dir: t.TempDir()}
	require.NoError(t, os.Mkdir(filepath.Join(s.dir, "a"), 0o755))
	for name, content := range map[string]string{"a/b": "the state", "big": bigFile, "secret": "x"} {
		require.NoError(t, os.WriteFile(filepath.Join(s.dir, name), []byte(content), 0o644))
	}
	s.FileServer = NewFileServer(map[string]FileKind{"test": {Keep: keep, Open: func(id string) (FileSet, error) {
		if id != "x" {
			return FileSet{}, os.ErrNotExist
		}
		return FileSet{
			Dir: s.dir, Files: map[string]blocks.File{"a/b": {Size: 9}, "big": {Size: int64(len(bigFile))}},
			Release: func() error { s.released++; return nil },
		}, nil
	}}}, rate, prometheus.NewCounter(prometheus.CounterOpts{Name: "sent"}), slog.New(slog.DiscardHandler))
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.url = server.URL
	s.get = func(path, offset string) (int, string) {
		query := url.Values{"kind": {"test"}, "id": {"x"}, "path": {path}, "offset": {offset}}
		resp, err := server.Client().Get(server.URL + "?" + query.Encode())
		require.NoError(t, err)
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		return resp.StatusCode, string(b)
	}
	return s
}

// Stream implements Streamer. The connection breaks after 100,000 bytes.
func (s *testServer) Stream(ctx context.Context, _, _ string, q url.Values) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url+"?"+q.Encode(), nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{io.LimitReader(resp.Body, 100_000), resp.Body}, nil
}

func TestOnlyListedFilesAreServed(t *testing.T) {
	s := serve(t, time.Minute, 0)
	for _, c := range []struct {
		path, offset string
		code         int
		body         string
	}{
		{"a/b", "0", http.StatusOK, "the state"},
		{"a/b", "4", http.StatusOK, "state"},
		{"a/b", "9", http.StatusOK, ""},
		{"big", "100000", http.StatusOK, bigFile[100_000:]},
		{"a/b", "10", http.StatusRequestedRangeNotSatisfiable, ""},
		{"a/b", "-1", http.StatusBadRequest, ""},
		{"a/b", "", http.StatusBadRequest, ""},
		{"a/b", "x", http.StatusBadRequest, ""},
	} {
		code, body := s.get(c.path, c.offset)
		require.Equal(t, c.code, code, c)
		if code == http.StatusOK {
			require.Equal(t, c.body, body)
		}
	}
	for _, path := range []string{"", ".", "/", "secret", "a", "a/../secret", "./big", "/etc/passwd", "../x"} {
		code, _ := s.get(path, "0")
		require.Equal(t, http.StatusNotFound, code, path)
	}
}

// A set is retained during a transfer and until its lease expires.
func TestLeases(t *testing.T) {
	s := serve(t, time.Hour, 0)
	require.False(t, s.InUse("test", "x"))
	_, err := s.acquire(setKey{"test", "y"})
	require.ErrorIs(t, err, os.ErrNotExist)
	l, err := s.acquire(setKey{"test", "x"})
	require.NoError(t, err)
	s.releaseIdle(true)
	require.True(t, s.InUse("test", "x"), "a transfer is in progress")
	s.release(l, 1)
	s.releaseIdle(false)
	require.True(t, s.InUse("test", "x"))
	require.Zero(t, s.released)
	s.Close()
	require.False(t, s.InUse("test", "x"))
	require.Equal(t, 1, s.released)
	_, err = s.acquire(setKey{"test", "x"})
	require.ErrorContains(t, err, "stopping")
}

// The rate limit applies to all transfers combined.
func TestRate(t *testing.T) {
	t.Parallel()
	const rate = 400_000
	s := serve(t, time.Minute, rate)
	done := make(chan int, 2)
	start := time.Now()
	for range 2 {
		go func() {
			_, body := s.get("big", "0")
			done <- len(body)
		}()
	}
	total := <-done + <-done
	require.Equal(t, 600_000, total)
	require.GreaterOrEqual(t, time.Since(start), time.Duration(float64(total-s.chunk)/rate*float64(time.Second)))
}

// A fetch resumes where it stopped, and a corrupt file never gets its final name.
func TestFetch(t *testing.T) {
	s := serve(t, time.Minute, 0)
	from := FileSource{From: s, Node: "n1", Kind: "test", ID: "x"}
	name := filepath.Join(t.TempDir(), "new", "big")
	file := blocks.File{Size: int64(len(bigFile)), CRC32C: crc32.Checksum([]byte(bigFile), durable.Castagnoli)}
	received := 0
	progress := func(n int, _ int64) { received += n }
	for range 2 {
		require.ErrorIs(t, from.Fetch(t.Context(), "big", file, name, progress), io.ErrUnexpectedEOF)
		require.NoFileExists(t, name)
	}
	require.NoError(t, from.Fetch(t.Context(), "big", file, name, progress))
	require.NoError(t, from.Fetch(t.Context(), "big", file, name, progress), "the file is already complete")
	require.Equal(t, len(bigFile), received, "no byte may be fetched twice")
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	require.True(t, string(b) == bigFile)

	small := blocks.File{Size: 9, CRC32C: 7}
	require.ErrorIs(t, from.Fetch(t.Context(), "a/b", small, name, progress), ErrChecksumMismatch)
	require.NoFileExists(t, name, "the file from another set must be deleted")
	left, err := os.ReadDir(filepath.Dir(name))
	require.NoError(t, err)
	require.Empty(t, left)
}
