// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestExternalURL(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	u, err := computeExternalURL("", l.Addr(), true)
	require.NoError(t, err)
	require.Equal(t, "https", u.Scheme)
	_, port, _ := net.SplitHostPort(l.Addr().String())
	require.Equal(t, port, u.Port())
	u, err = computeExternalURL("https://example.com/prom/", l.Addr(), true)
	require.NoError(t, err)
	require.Equal(t, "/prom", u.Path)
	for _, bad := range []string{`"https://x"`, "https://exa mple.com", "'x"} {
		_, err = computeExternalURL(bad, l.Addr(), true)
		require.Error(t, err, bad)
	}
}
