// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWebConfigErrorsHidePasswords(t *testing.T) {
	for text, want := range map[string]string{
		"basic_auth_users: a:hunter":    "line 1: cannot unmarshal",
		"basic_auth_users: {a: hunter}": "htpasswd",
	} {
		path := filepath.Join(t.TempDir(), "web.yml")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		_, err := openWebConfig(path)
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "hunter")
	}
}

func TestEmptyWebConfigDoesNotDisablePasswords(t *testing.T) {
	path := filepath.Join(t.TempDir(), "web.yml")
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	f, err := openWebConfig(path)
	require.NoError(t, err, "as in Prometheus, the file may be empty from the start")
	change := func(text string) error {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		_, err := f.read()
		return err
	}
	for _, secure := range []string{"basic_auth_users: {a: " + decoyHash + "}", "tls_server_config: {cert_file: a, key_file: b}"} {
		require.NoError(t, change(secure))
		for _, empty := range []string{"", "\r\n", "\ufeff", "# Users\n---\n"} {
			require.ErrorIs(t, change(empty), errBlank, "%q", empty)
		}
		require.NoError(t, change("{}"))
		require.NoError(t, change(""))
	}
}
