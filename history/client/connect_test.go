// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

func serve(t *testing.T, h http.HandlerFunc) *httptest.Server {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s
}

// echo responds with the credentials of the request.
func echo(w http.ResponseWriter, r *http.Request) {
	login := r.Header.Get("Authorization")
	if user, password, ok := r.BasicAuth(); ok {
		login = user + ":" + password
	}
	fmt.Fprintf(w, `{"data":%q}`, login)
}

func echoServer(t *testing.T) *httptest.Server { return serve(t, echo) }

func call(ctx context.Context, address, file string) (string, error) {
	u, err := ParseURL(address)
	if err != nil {
		return "", err
	}
	s, err := Connect(ConnectOptions{URL: u, ConfigFile: file})
	if err != nil {
		return "", err
	}
	defer s.Client.CloseIdleConnections()
	got, err := Get[string](ctx, s.Endpoint, "api", nil)
	if err != nil {
		return "", s.Explain(err)
	}
	return *got, nil
}

func TestCredentials(t *testing.T) {
	node, dir := echoServer(t).Listener.Addr().String(), t.TempDir()
	tokens := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"access_token":"issued"}`)
	})
	proxy := serve(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprintf(w, `{"data":"proxied to %s"}`, r.Host) })
	writeFile(t, dir, "token", "t0ken\n")
	for _, tc := range []struct{ user, config, want string }{
		{"", "", ""},
		{"me:p%2F@w@", "# nothing", "me:p/@w"},
		{"me:pw@", "enable_http2: false", "me:pw"},
		{"", "basic_auth: {username: me, password: 0123}", "me:0123"},
		{"", "authorization: {credentials_file: token}", "Bearer t0ken"},
		{"", "bearer_token_file: token", "Bearer t0ken"},
		{"", "oauth2: {client_id: me, client_secret_file: token, token_url: '" + tokens.URL + "'}", "Bearer issued"},
		{"", "proxy_url: " + proxy.URL, "proxied to " + node},
	} {
		got, err := call(t.Context(), tc.user+node, writeFile(t, dir, "http.yml", tc.config))
		require.NoError(t, err, tc)
		require.Equal(t, tc.want, got)
	}
	_, err := call(t.Context(), "me:pw@"+node, writeFile(t, dir, "http.yml", "bearer_token: x"))
	require.ErrorContains(t, err, "remove them from --url")
}

func TestWebPageSuggestsWrongURL(t *testing.T) {
	for code, isWrongURL := range map[int]bool{http.StatusOK: true, http.StatusNotFound: true, http.StatusBadGateway: false} {
		site := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(code)
			fmt.Fprint(w, "\n<!DOCTYPE html><title>Grafana</title>")
		})
		_, err := call(t.Context(), site.URL, "")
		require.ErrorContains(t, err, "Grafana")
		require.Equal(t, isWrongURL, strings.Contains(err.Error(), "check that --url"), err)
	}
}

func TestRedirectsKeepCredentialsOnTheServer(t *testing.T) {
	var reached atomic.Int32
	other := serve(t, func(w http.ResponseWriter, r *http.Request) {
		reached.Add(1)
		echo(w, r)
	})
	node := serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/away/api":
			http.Redirect(w, r, other.URL, http.StatusTemporaryRedirect)
		case "/here/api":
			http.Redirect(w, r, "/api", http.StatusTemporaryRedirect)
		default:
			echo(w, r)
		}
	})
	dir, withLogin := t.TempDir(), strings.Replace(node.URL, "//", "//me:pw@", 1)
	got, err := call(t.Context(), withLogin+"/here", "")
	require.NoError(t, err)
	require.Equal(t, "me:pw", got)

	_, err = call(t.Context(), withLogin+"/away", "")
	require.ErrorContains(t, err, "not following the redirect to "+other.URL)
	for _, text := range []string{"bearer_token: x", "http_headers: {X-Key: {secrets: [x]}}", "follow_redirects: false"} {
		_, err = call(t.Context(), node.URL+"/away", writeFile(t, dir, "http.yml", text))
		require.ErrorContains(t, err, "edirect", text)
	}
	require.Zero(t, reached.Load())

	_, err = call(t.Context(), node.URL+"/away", "")
	require.NoError(t, err, "without credentials, there is nothing to protect")
	require.EqualValues(t, 1, reached.Load())
}

func TestFailingTokenEndpoint(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	tokens := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hangs" {
			cancel()
			<-t.Context().Done()
		}
		http.Error(w, "wrong secret hunter", http.StatusUnauthorized)
	})
	node := echoServer(t)
	file := func(path string) string {
		return writeFile(t, t.TempDir(), "http.yml", "oauth2: {client_id: me, client_secret: hunter, token_url: '"+tokens.URL+path+"'}")
	}
	_, err := call(ctx, node.URL, file("/rejects"))
	require.ErrorContains(t, err, "401 Unauthorized; check the oauth2 section")
	require.NotContains(t, err.Error(), "hunter")
	_, err = call(ctx, node.URL, file("/hangs"))
	require.ErrorIs(t, err, context.Canceled)
}
