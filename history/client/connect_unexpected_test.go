// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUnexpectedRecipients(t *testing.T) {
	const (
		login = "basic_auth: {username: me, password: secret}\n"
		ownCA = "tls_config: {ca_file: ca.pem}\n"
	)
	dir, server := t.TempDir(), httptest.NewTLSServer(nil) // Only its certificate is used.
	server.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	require.NoError(t, os.WriteFile(filepath.Join(dir, "ca.pem"), ca, 0o600))
	known, err := ParseURLs("node1,https://node2/prefix")
	require.NoError(t, err)
	for name, tc := range map[string]struct{ config, url, want string }{
		"known node":            {login, "http://NODE1:9090/other", ""},
		"known default port":    {login, "https://node2:443", ""},
		"other host":            {login, "node1,other", "http://other:9090"},
		"other port":            {login, "node1:9091", "http://node1:9091"},
		"known, but in clear":   {login + ownCA, "http://node2:443", "http://node2:443"},
		"verified by own CA":    {login + ownCA, "balancer", ""},
		"verified by public CA": {login, "https://other", "https://other"},
		"not verified":          {login + "tls_config: {ca_file: ca.pem, insecure_skip_verify: true}", "other", "https://other:9090"},
		"token":                 {"authorization: {credentials: secret}", "other", "http://other:9090"},
		"login in the URL":      {login, "you:x@other", ""},
		"header":                {"http_headers: {X-Key: {secrets: [secret]}}", "you:x@other", "http://other:9090"},
		"no secret":             {"follow_redirects: false", "other", ""},
	} {
		file := filepath.Join(dir, "http.yml")
		require.NoError(t, os.WriteFile(file, []byte(tc.config), 0o600))
		urls, err := ParseURLs(tc.url)
		require.NoError(t, err, name)
		o := ConnectOptions{URL: urls[0], Fallbacks: urls[1:], ConfigFile: file, PreferURLLogin: true}
		_, err = Connect(o)
		require.NoError(t, err, name)
		got := UnexpectedRecipients(o, known)
		require.Equal(t, tc.want, strings.Join(got, ","), name)
	}
}
