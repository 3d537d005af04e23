// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/prometheus/exporter-toolkit/web"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"
)

func hashOf(t *testing.T, password string) string {
	t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	require.NoError(t, err)
	return string(hash)
}

// fixture is an authenticator whose file can be rewritten.
type fixture struct {
	t      *testing.T
	path   string
	auth   *authenticator
	caller Caller // of the last request
}

func newFixture(t *testing.T, text string) *fixture {
	t.Helper()
	f := &fixture{t: t, path: filepath.Join(t.TempDir(), "web.yml")}
	f.write(text)
	file, err := openWebConfig(f.path)
	require.NoError(t, err)
	f.auth = newAuthenticator(file, slog.New(slog.DiscardHandler), http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		f.caller = CallerFrom(r.Context())
	}))
	return f
}

func (f *fixture) write(text string) { require.NoError(f.t, os.WriteFile(f.path, []byte(text), 0o600)) }

func (f *fixture) send(change func(*http.Request)) int {
	r, w := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
	change(r)
	f.auth.ServeHTTP(w, r)
	return w.Code
}

func (f *fixture) login(user, password string) Caller {
	require.Equal(f.t, http.StatusOK, f.send(func(r *http.Request) { r.SetBasicAuth(user, password) }))
	return f.caller
}

func anonymous(*http.Request) {}

func TestPasswordsFollowTheFile(t *testing.T) {
	verified, wrong := Caller{Password: PasswordVerified, User: "ann"}, Caller{Password: PasswordWrong}
	f := newFixture(t, "basic_auth_users: {ann: '"+hashOf(t, "one")+"'}")
	for range 2 { // The second round uses the cache.
		require.Equal(t, verified, f.login("ann", "one"))
		require.Equal(t, wrong, f.login("ann", "two"))
		require.Equal(t, wrong, f.login("bob", "one"))
		require.Equal(t, wrong, f.login("", ""))
	}
	f.send(anonymous)
	require.Equal(t, Caller{Password: PasswordMissing}, f.caller)

	f.write("basic_auth_users: {ann: '" + hashOf(t, "two") + "', bob: plain}")
	require.Equal(t, wrong, f.login("ann", "one"))
	require.Equal(t, verified, f.login("ann", "two"))
	require.Equal(t, wrong, f.login("bob", "plain"))

	f.write("")
	require.Equal(t, http.StatusInternalServerError, f.send(anonymous), "the file may be in the middle of a copy")
	f.write("{}")
	require.Equal(t, Caller{Password: PasswordUnverifiable}, f.login("ann", "two"))

	for _, invalid := range []string{"basic_auth_user: {}", "http_server_config: {headers: {X-Other: a}}"} {
		f.write(invalid)
		require.Equal(t, http.StatusInternalServerError, f.send(anonymous), invalid)
	}
	require.NoError(t, os.Remove(f.path))
	require.Equal(t, http.StatusInternalServerError, f.send(anonymous))
}

func TestDecoyHashIsWellFormed(t *testing.T) {
	require.ErrorIs(t, bcrypt.CompareHashAndPassword([]byte(decoyHash), nil), bcrypt.ErrMismatchedHashAndPassword)
}

func TestOnlyVerifiedCertificatesCount(t *testing.T) {
	f, chain := newFixture(t, ""), []*x509.Certificate{{DNSNames: []string{"agent"}}}
	f.send(func(r *http.Request) { r.TLS = &tls.ConnectionState{PeerCertificates: chain} })
	require.Equal(t, Caller{}, f.caller)
	f.send(func(r *http.Request) {
		r.TLS = &tls.ConnectionState{PeerCertificates: chain, VerifiedChains: [][]*x509.Certificate{chain}}
		r.Header.Set("X-Forwarded-For", "")
	})
	require.Equal(t, Caller{Certificate: chain[0], Forwarded: true}, f.caller)
}

func TestRateLimit(t *testing.T) {
	f := newFixture(t, "rate_limit: {interval: 1h, burst: 1}")
	require.Equal(t, http.StatusOK, f.send(anonymous))
	require.Equal(t, http.StatusTooManyRequests, f.send(anonymous))
}

// A setting that the toolkit adds would be parsed but ignored, unless it is part of the TLS section.
func TestAllWebConfigKeysAreApplied(t *testing.T) {
	var keys []string
	for _, section := range []any{web.Config{}, web.HTTPConfig{}, web.RateLimiterConfig{}} {
		for _, field := range reflect.VisibleFields(reflect.TypeOf(section)) {
			keys = append(keys, field.Name)
		}
	}
	require.Equal(t, []string{"TLSConfig", "HTTPConfig", "RateLimiterConfig", "Users", "HTTP2", "Header", "Burst", "Interval"}, keys)
}
