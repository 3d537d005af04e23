// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
)

func mustParse(t *testing.T, text string) *Policy {
	t.Helper()
	p, err := ParsePolicy([]byte(text))
	require.NoError(t, err)
	return p
}

func TestInvalidPolicy(t *testing.T) {
	for text, want := range map[string]string{
		"":                                   "the file is empty",
		"# nothing\n":                        "the file is empty",
		"users:\n":                           "grants no roles",
		"users: {a: []}":                     "grants no roles",
		"user: {a: [read]}":                  "field user not found",
		"users: {a: [reed]}":                 `users: "a": unknown role "reed"`,
		"anonymous: [Admin]":                 `anonymous: unknown role "Admin"`,
		"users: {a: read}":                   "line 1",
		"users: {a: [read], a: [admin]}":     `"a" already set`,
		"users:\n  a: [read]\n  b:":          `"b": an entry needs`,
		"certificates: {'': [admin]}":        "an entry needs a name",
		"users:\n  grafana: read":            "line 2: found `read` instead of a list of roles",
		"users: {a: [read":                   "did not find expected",
		"anonymous: [read]\n---\nusers: {}":  "only one YAML document",
		"users: {a: [read]}\nusers: {b: []}": "already set",
	} {
		_, err := ParsePolicy([]byte(text))
		require.ErrorContains(t, err, want, text)
	}
}

func TestPolicyHash(t *testing.T) {
	hash := mustParse(t, "users: {a: [read, write], b: [admin]}").Hash()
	require.Equal(t, hash, mustParse(t, "---\n# Comment\r\nusers:\r\n  b: [admin]\r\n  a:\r\n  - write\r\n  - read\r\n").Hash())
	require.Equal(t, hash, mustParse(t, "users: {a: [read, write], b: [admin]}\n---\n").Hash())
	for _, other := range []string{
		"users: {a: [read], b: [admin]}", "certificates: {a: [read, write], b: [admin]}",
		"users: {a: [read, write], b: [admin]}\nanonymous: [read]",
	} {
		require.NotEqual(t, hash, mustParse(t, other).Hash(), other)
	}
}

func TestRolesOfCaller(t *testing.T) {
	p := mustParse(t, `
users: {ann: [read], host: [backup]}
certificates: {host: [admin], "a@example.com": [read], "spiffe://x/y": [write], 192.0.2.1: [backup]}
proxies: {sso: [read]}
`)
	host, sso := &x509.Certificate{DNSNames: []string{"other", "host"}}, &x509.Certificate{DNSNames: []string{"sso"}}
	for name, c := range map[string]struct {
		caller Caller
		want   Roles
	}{
		"anonymous":        {Caller{}, 0},
		"user":             {Caller{Password: PasswordVerified, User: "ann"}, Read},
		"user named alike": {Caller{Password: PasswordVerified, User: "host"}, Backup},
		"DNS name":         {Caller{Certificate: host}, Admin},
		"common name":      {Caller{Certificate: &x509.Certificate{Subject: pkix.Name{CommonName: "host"}}}, Admin},
		"name of a user":   {Caller{Certificate: &x509.Certificate{DNSNames: []string{"ann"}}}, 0},
		"several names": {Caller{Certificate: &x509.Certificate{
			EmailAddresses: []string{"a@example.com"}, IPAddresses: []net.IP{{192, 0, 2, 1}},
			URIs: []*url.URL{{Scheme: "spiffe", Host: "x", Path: "/y"}},
		}}, Read | Write | Backup},
		"certificate without password":      {Caller{Password: PasswordMissing, Certificate: host}, Admin},
		"certificate and password":          {Caller{Password: PasswordVerified, User: "ann", Certificate: host}, Read},
		"certificate and wrong password":    {Caller{Password: PasswordWrong, Certificate: host}, 0},
		"certificate and ignored password":  {Caller{Password: PasswordUnverifiable, Certificate: host}, 0},
		"certificate of a load balancer":    {Caller{Certificate: host, Forwarded: true}, 0},
		"certificate of a trusted proxy":    {Caller{Certificate: sso, Forwarded: true}, Read},
		"unlisted user behind such a proxy": {Caller{Password: PasswordVerified, User: "bob", Certificate: sso, Forwarded: true}, 0},
	} {
		got, _ := p.Roles(c.caller)
		require.Equal(t, c.want, got, name)
	}
}

func BenchmarkAuthorize(b *testing.B) {
	p, err := ParsePolicy([]byte("certificates: {agent: [write]}"))
	require.NoError(b, err)
	caller := Caller{Certificate: &x509.Certificate{DNSNames: []string{"agent"}}}
	for b.Loop() {
		rule, _ := ForPath("/api/v1/write")
		if roles, _ := p.Roles(caller); !roles.Allow(rule.Roles) {
			b.Fatal("denied")
		}
	}
}
