// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package connect

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func writeFile(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func TestConfigErrorsNameCauseWithoutSecrets(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, dir, "empty", "\n")
	writeFile(t, dir, "lines", "me\nhunter\n")
	writeFile(t, dir, "locked", "-----BEGIN ENCRYPTED PRIVATE KEY-----\nhunter\n")
	for text, want := range map[string]string{
		"hunter":                                        "line 1: expected a mapping",
		"basic_auth: me:hunter":                         "line 1: expected a mapping",
		"basic_auth:\n  pasword: hunter":                `line 2: unknown or misplaced key "pasword"`,
		"basic_auth:\npassword: hunter":                 `line 2: unknown or misplaced key "password"`,
		"basic_auth: {password:hunter}":                 "space after each colon",
		"basic_auth: {password: a,hunter}":              "single quotes",
		"basic_auth: {password: hunter, password: b}":   `duplicate key "password"`,
		"basic_auth:\n  password: *hunter":              "single quotes",
		"basic_auth:\n  password: !hunter":              "single quotes",
		"basic_auth:\n  password: &hunter":              "single quotes",
		"basic_auth:\n  password: #hunter":              "single quotes",
		"basic_auth:\n  password: @hunter":              "line 2",
		"basic_auth:\n  password: !!int hunter":         "single quotes",
		"basic_auth:\n  password: [hunter]":             "line 2: a list or mapping is not allowed",
		"basic_auth:\n\tpassword: hunter":               "line 2",
		"basic_auth: {password: 'hunter'\nx: y":         "line ",
		"basic_auth:\n\u00a0 password: hunter":          "non-breaking spaces",
		"basic_auth: {password_file: hunter}":           "basic_auth.password_file: no such file",
		"basic_auth: {password_file: ~/hunter}":         "not expanded",
		"basic_auth: {password_file: empty}":            "is empty",
		"basic_auth: {password_file: lines}":            "several lines",
		"basic_auth: {password: a, password_file: b}":   "at most one of",
		"tls_config: {ca_file: lines}":                  "not in PEM format",
		"tls_config: {cert_file: locked}":               "exactly one of key",
		"tls_config: {cert: hunter, key_file: locked}":  "passphrase",
		"tls_config: {cert: hunter, key: hunter}":       "client cert",
		"tls_config: {min_version: hunter}":             "TLS13",
		"follow_redirects: hunter":                      "true or false",
		"proxy_url: http://me:hunter/x@proxy":           "proxy_url is malformed",
		"proxy_url: http://me:1/hunter@proxy":           "proxy_url is malformed",
		"oauth2: {client_id: a, token_url: hunter}":     "token_url is malformed",
		"enable_http2: true\n---\nbearer_token: hunter": "several YAML documents",
	} {
		path := writeFile(t, dir, "http.yml", text)
		u, err := ParseURL("localhost:1")
		require.NoError(t, err)
		_, err = New(Options{URL: u, ConfigFile: path})
		require.ErrorContains(t, err, want, text)
		require.ErrorContains(t, err, path)
		require.NotContains(t, err.Error(), "hunter")
	}
}

func TestFilesFromOtherEditors(t *testing.T) {
	node := echoServer(t)
	for name, encode := range map[string]func(string) string{
		"plain": func(s string) string { return s + "\n" },
		"BOM":   func(s string) string { return "\ufeff" + s + "\r\n" },
		"CR":    func(s string) string { return s + "\r" },
		"UTF-16": func(s string) string {
			var b []byte
			for _, r := range "\ufeff" + s + "\r\n" {
				b = binary.LittleEndian.AppendUint16(b, uint16(r))
			}
			return string(b)
		},
	} {
		dir := t.TempDir()
		writeFile(t, dir, "password", encode("pä ss#"))
		file := writeFile(t, dir, "http.yml", encode("---\nbasic_auth: {username: me, password_file: password}\n---"))
		got, err := call(t.Context(), node.URL, file)
		require.NoError(t, err, name)
		require.Equal(t, "me:pä ss#", got, name)
	}
}
