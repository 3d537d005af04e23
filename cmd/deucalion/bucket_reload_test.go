// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// keyRecorder is an S3 server that passes the test of a reload, except for the access key "wrong". It
// remembers the key of the last other request.
type keyRecorder struct {
	mu   sync.Mutex
	last string
}

var accessKey = regexp.MustCompile(`Credential=(\w+)/`)

func (k *keyRecorder) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	k.mu.Lock()
	defer k.mu.Unlock()
	found := accessKey.FindStringSubmatch(r.Header.Get("Authorization"))
	if found == nil || found[1] == "wrong" {
		w.WriteHeader(http.StatusForbidden)
		return
	}
	isTest := strings.Contains(r.URL.String(), "deucalion-write-test-")
	if !isTest {
		k.last = found[1]
	}
	switch {
	case r.URL.Query().Has("prefix"):
		fmt.Fprint(w, "<ListBucketResult></ListBucketResult>")
	case !isTest:
		w.WriteHeader(http.StatusForbidden)
	case r.Method == http.MethodDelete:
		w.WriteHeader(http.StatusNoContent)
	}
}

// await waits for a new request with the given key.
func (k *keyRecorder) await(t *testing.T, key string) {
	t.Helper()
	require.Eventually(t, func() bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		seen := k.last
		k.last = ""
		return seen == key
	}, 30*time.Second, 10*time.Millisecond, "no request has the key %q", key)
}

func TestReloadRotatesBucketCredentials(t *testing.T) {
	t.Parallel()
	keys := &keyRecorder{}
	s3 := httptest.NewServer(keys)
	t.Cleanup(s3.Close)
	dir := t.TempDir()
	config, file := filepath.Join(dir, "prometheus.yml"), filepath.Join(dir, "bucket.yml")
	save := func(path, text string) { require.NoError(t, os.WriteFile(path, []byte(text), 0o600)) }
	describe := func(name, key string) string {
		return fmt.Sprintf("{type: S3, config: {bucket: %s, endpoint: %q, region: r, insecure: true, access_key: %s, secret_key: s}}", name, s3.Listener.Addr(), key)
	}
	const valid = "global: {external_labels: {cluster: eu1}}"
	save(config, valid)
	save(file, describe("metrics", "first"))
	base := launch(t, t.TempDir(), "--config.file="+config, "--objstore.config-file="+file,
		"--web.enable-lifecycle", "--web.enable-admin-api", "--config.auto-reload", "--config.auto-reload-interval=1s").ready(t)
	reload := func() string {
		res, err := http.Post(base+"/-/reload", "", nil)
		require.NoError(t, err)
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		return fmt.Sprint(res.StatusCode, " ", string(text))
	}
	requireKey := func(key string) {
		t.Helper()
		runCLI(t, "bucket", "ls", "--url="+base) // It makes a request to the bucket.
		keys.await(t, key)
	}
	requireKey("first")

	save(file, describe("metrics", "second"))
	require.Regexp(t, "^200", reload())
	requireKey("second")

	save(file, describe("metrics", "wrong"))
	require.Regexp(t, "^500 .*keeping the old credentials.*Access Denied", reload())
	requireKey("second")

	save(file, describe("other", "third"))
	require.Regexp(t, "^500 .*config.bucket has changed.*restart", reload())
	require.NoError(t, os.Remove(file))
	require.Regexp(t, "^500 .*bucket.yml", reload())
	save(config, "global: [")
	save(file, describe("metrics", "third"))
	require.Regexp(t, "^500 .*prometheus.yml", reload())
	requireKey("second")
	save(config, valid)
	require.Regexp(t, "^200", reload())

	// The automatic reload notices the file, and the node's own requests follow.
	save(file, describe("metrics", "fourth"))
	keys.await(t, "fourth")
}
