// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package httpserver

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
