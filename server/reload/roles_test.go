// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
)

func TestRolesFileReload(t *testing.T) {
	var log bytes.Buffer
	cfg := Options{RolesFile: filepath.Join(t.TempDir(), "roles.yml"), Logger: slog.New(slog.NewTextHandler(&log, nil))}
	open := func() (*RolesFile, error) {
		return openRolesFile(cfg, prometheus.NewRegistry())
	}
	write := func(text string) { require.NoError(t, os.WriteFile(cfg.RolesFile, []byte(text), 0o600)) }
	_, err := open()
	require.ErrorContains(t, err, "no such file")
	write("users: {a: [root]}")
	_, err = open()
	require.ErrorContains(t, err, `unknown role "root"`)

	const valid = "users: {a: [read]}\ncertificates: {c: [read]}"
	write(valid)
	f, err := open()
	require.NoError(t, err)
	require.Contains(t, log.String(), `user \"a\" is not in basic_auth_users`)
	require.Contains(t, log.String(), "client certificates are not verified")
	check := func(ok float64, users ...string) {
		t.Helper()
		require.Equal(t, users, f.policy.Load().Users())
		require.Equal(t, ok, testutil.ToFloat64(f.lastSuccessful))
		require.Equal(t, 1, testutil.CollectAndCount(f.hashInfo))
	}

	for _, breakFile := range []func(){
		func() { write("") },
		func() { write("users: {b: [rea") },
		func() { require.NoError(t, os.Remove(cfg.RolesFile)) },
	} {
		breakFile()
		f.poll()
		f.poll()
		check(0, "a")
		require.Error(t, f.reload())
		write(valid)
		f.poll()
		f.poll()
		check(1, "a")
	}
	require.Contains(t, log.String(), "the previous roles stay in effect")

	// The valid first half of a file is not applied.
	write("users:\n  b: [read]\n")
	f.poll()
	write("users:\n  b: [read]\n  c: [read]\n")
	f.poll()
	check(1, "a")
	f.poll()
	check(1, "b", "c")

	write("users: {d: [read]}")
	require.NoError(t, f.reload())
	check(1, "d")
}
