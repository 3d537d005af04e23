// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func prepare(r *Reloadable, text string) (func(), error) {
	return r.Prepare([]byte(text), slog.New(slog.DiscardHandler))
}

func TestReloadReplacesCredentials(t *testing.T) {
	signatures := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		signatures <- r.Header.Get("Authorization")
		w.WriteHeader(http.StatusNoContent)
	}))
	defer server.Close()
	describe := func(keys string) string {
		return fmt.Sprintf("{type: S3, config: {bucket: metrics, endpoint: %q, region: r, insecure: true, %s}}", server.Listener.Addr(), keys)
	}
	first := describe("access_key: first, secret_key: s")
	r := NewReloadable([]byte(first))
	b, err := r.Open()
	require.NoError(t, err)
	requireKey := func(key string) {
		t.Helper()
		require.NoError(t, b.Delete(t.Context(), "x"))
		require.Contains(t, <-signatures, "Credential="+key+"/")
	}
	undo, err := prepare(r, first)
	require.NoError(t, err)
	apply, err := prepare(r, describe("access_key: second, secret_key: s"))
	require.NoError(t, err)
	requireKey("first")
	apply()
	requireKey("second")
	undo()
	requireKey("first")

	// The key is in a file of its own, so the configuration stays the same.
	shared := filepath.Join(t.TempDir(), "credentials")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", shared)
	for _, name := range []string{"AWS_PROFILE", "AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY"} {
		t.Setenv(name, "")
	}
	for _, key := range []string{"third", "fourth"} {
		require.NoError(t, os.WriteFile(shared, []byte("[default]\naws_secret_access_key = s\naws_access_key_id = "+key), 0o600))
		apply, err := prepare(r, describe("sts_endpoint: "+server.URL))
		require.NoError(t, err)
		apply()
		requireKey(key)
	}
}

func TestReloadKeepsLocation(t *testing.T) {
	const (
		s3        = "{type: S3, prefix: eu, config: {bucket: metrics, endpoint: s3.invalid, access_key: k, secret_key: hidden}}"
		azure     = "{type: AZURE, config: {container: metrics, storage_account: one, storage_account_key: Zm9v}}"
		connected = "{type: AZURE, config: {container: metrics, storage_account: one, storage_connection_string: 'AccountName=one;AccountKey=Zm9v'}}"
		directory = "{type: FILESYSTEM, config: {directory: /metrics}}"
	)
	for _, c := range []struct{ text, from, to, wantErr string }{
		{s3, "hidden", "hidden, session_token: new", ""},
		{s3, "prefix: eu", "prefix: eu/", ""},
		{s3, "prefix: eu", "prefix: us", "prefix has changed"},
		{s3, "metrics", "other", "config.bucket has changed"},
		{s3, "s3.invalid", "other.invalid", "config.endpoint has changed"},
		{s3, s3, directory, "type has changed"},
		{s3, s3, "", `"type" is missing`},
		{s3, "}}", "", "yaml"},
		{s3, "access_key: k,", "", "access_key"},
		{azure, "Zm9v", "YmFy", ""},
		{azure, "one", "two", "config.storage_account has changed"},
		{azure, "metrics", "other", "config.container has changed"},
		{connected, "Zm9v", "YmFy;", ""},
		{connected, "AccountName=one", "AccountName=two", "storage_connection_string has changed"},
		{directory, "metrics", "other", "config.directory has changed"},
	} {
		text := strings.Replace(c.text, c.from, c.to, 1)
		_, err := prepare(NewReloadable([]byte(c.text)), text)
		if c.wantErr == "" {
			require.NoError(t, err, text)
			continue
		}
		require.ErrorContains(t, err, c.wantErr, text)
		require.NotContains(t, err.Error(), "hidden")
	}
}

func TestReloadOfUnchangedFileSurvivesMissingFiles(t *testing.T) {
	text := fmt.Sprintf("{type: S3, config: {bucket: metrics, endpoint: s3.invalid, access_key: k, secret_key: s, "+
		"http_config: {tls_config: {ca_file: %q}}}}", filepath.Join(t.TempDir(), "missing.pem"))
	r := NewReloadable([]byte(text))
	apply, err := prepare(r, text)
	require.NoError(t, err)
	apply()
	_, err = r.Open()
	require.ErrorContains(t, err, "missing.pem")
	_, err = prepare(r, text+"\n")
	require.ErrorContains(t, err, "missing.pem")
}
