// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParseURL(t *testing.T) {
	for text, want := range map[string]string{
		"localhost:9090":             "http://localhost:9090",
		"node_1.example.":            "http://node_1.example.:9090",
		"node/prefix":                "http://node:9090/prefix",
		"[::1]":                      "http://[::1]:9090",
		"node:80":                    "http://node:80",
		"http://node":                "http://node",
		":9090":                      "http://localhost:9090",
		"[::1]:9090":                 "http://[::1]:9090",
		"[fe80::1%25eth0]:9090":      "http://[fe80::1%25eth0]:9090",
		"httpd:9090/prefix/":         "http://httpd:9090/prefix/",
		" HTTPS://node:9090/a/b\r\n": "https://node:9090/a/b",
		"me:p%2Fw@node:9090":         "http://node:9090",
		"https://me:p@w@node":        "https://node",
	} {
		u, err := ParseURL(text)
		require.NoError(t, err, text)
		s, err := Connect(ConnectOptions{URL: u})
		require.NoError(t, err)
		require.Equal(t, want, s.URL.String())
	}
	for _, text := range []string{
		"", "9091", "http://", "http:/node", "http//node", "https:node", "ftp://node", "::1:9091", "[::1", "[node]:1",
		"node:", "node:0", "node:65536", "a:1,b:1", "a b", "node#x", "/path", "http://me:hunter", "me://hunter@node",
	} {
		_, err := ParseURL(text)
		require.Error(t, err, text)
		require.NotContains(t, err.Error(), "hunter")
	}
}

// Whatever a password contains, the URL is either rejected or has the intended host.
func TestPasswordIsNeverTakenForHost(t *testing.T) {
	pieces := []string{"", "hunter", "4711", "@", "/", "#", "?", "%", ":", " ", "[", "://"}
	for _, prefix := range []string{"", "http://"} {
		for i := range len(pieces) * len(pieces) * len(pieces) * len(pieces) {
			password := ""
			for range 4 {
				password, i = password+pieces[i%len(pieces)], i/len(pieces)
			}
			u, err := ParseURL(prefix + "me:" + password + "@node:1/p")
			if err != nil {
				require.NotContains(t, err.Error(), "hunter")
				require.NotContains(t, err.Error(), "4711")
				continue
			}
			require.Equal(t, "node:1/p", u.Host+u.Path, password)
		}
	}
}
