// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/filetest"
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
	writeFile(t, dir, "wide", filetest.UTF16(binary.LittleEndian, "hunter"))
	writeFile(t, dir, "locked", "-----BEGIN ENCRYPTED PRIVATE KEY-----\nhunter\n")
	for text, want := range map[string]string{
		"hunter":                                        "line 1: cannot unmarshal !!str into",
		"basic_auth: me:hunter":                         "line 1: cannot unmarshal !!str into",
		"basic_auth:\n  pasword: hunter":                "line 2: field pasword not found",
		"basic_auth:\npassword: hunter":                 "line 2: field password not found",
		"basic_auth: {password:hunter}":                 "line 1: field password:<secret> not found",
		"basic_auth: {password: a,hunter}":              "line 1: field <secret> not found",
		"basic_auth: {password: hunter, password: b}":   "line 1: field password already set",
		"basic_auth:\n  password: *hunter":              "single quotes",
		"basic_auth:\n  password: !hunter":              "single quotes",
		"basic_auth:\n  password: &hunter":              "single quotes",
		"basic_auth:\n  password: #hunter":              "single quotes",
		"basic_auth:\n  password: @hunter":              "line 2",
		"basic_auth:\n  password: !!int hunter":         "line 2: yaml: cannot decode !!str as a !!int",
		"basic_auth:\n  password: [hunter]":             "line 2: cannot unmarshal !!seq into",
		"basic_auth:\n\tpassword: hunter":               "line 2",
		"basic_auth: {password: 'hunter'\nx: y":         "line ",
		"basic_auth:\n\u00a0 password: hunter":          "non-breaking spaces",
		"basic_auth: {password_file: hunter}":           "basic_auth.password_file: no such file",
		"basic_auth: {password_file: ~/hunter}":         "not expanded",
		"basic_auth: {password_file: empty}":            "is empty",
		"basic_auth: {password_file: lines}":            "several lines",
		"basic_auth: {password: a, password_file: b}":   "at most one of",
		"basic_auth: {password_file: wide}":             "wide: line 1: zero byte",
		"basic_auth:\r\n  password: #hunter\r\n":        "single quotes",
		"tls_config: {ca_file: lines}":                  "not in PEM format",
		"tls_config: {cert_file: locked}":               "exactly one of key",
		"tls_config: {cert: hunter, key_file: locked}":  "passphrase",
		"tls_config: {cert: hunter, key: hunter}":       "client cert",
		"tls_config: {min_version: hunter}":             "line 1: unknown TLS version",
		"follow_redirects: hunter":                      "line 1: cannot unmarshal !!str into bool",
		"proxy_url: http://me:hunter/x@proxy":           "proxy_url is malformed",
		"proxy_url: http://me:1/hunter@proxy":           "proxy_url is malformed",
		"oauth2: {client_id: a, token_url: hunter}":     "token_url is malformed",
		"enable_http2: true\n---\nbearer_token: hunter": "line 3: only one YAML document",
	} {
		path := writeFile(t, dir, "http.yml", text)
		u, err := ParseURL("localhost:1")
		require.NoError(t, err)
		_, err = Connect(ConnectOptions{URL: u, ConfigFile: path})
		require.ErrorContains(t, err, want, text)
		require.ErrorContains(t, err, path)
		require.NotContains(t, err.Error(), "hunter")
	}
}

func TestFilesFromOtherEditors(t *testing.T) {
	node := echoServer(t)
	const text = "---\nbasic_auth: {username: me, password_file: password}\n---\n"
	configs, passwords := filetest.AsSaved(text), filetest.AsSaved("pä ss#\n")
	configs["CR"], passwords["CR"] = strings.ReplaceAll(text, "\n", "\r"), "pä ss#\r"
	for name, config := range configs {
		dir := t.TempDir()
		writeFile(t, dir, "password", passwords[name])
		file := writeFile(t, dir, "http.yml", config)
		got, err := call(t.Context(), node.URL, file)
		require.NoError(t, err, name)
		require.Equal(t, "me:pä ss#", got, name)
	}
}
