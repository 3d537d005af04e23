// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"crypto/tls"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func runCLI(t *testing.T, args ...string) (stdout, stderr string, code int) {
	var out, errOut bytes.Buffer
	code = run(t.Context(), args, &out, &errOut)
	return out.String(), errOut.String(), code
}

// eachCommand calls f for every subcommand, with the words that select it.
func eachCommand(c cli.Command, path []string, f func(path []string, c cli.Command)) {
	for _, sub := range c.Subcommands {
		path := append(slices.Clone(path), sub.Name)
		f(path, sub)
		eachCommand(sub, path, f)
	}
}

func httpConfigFlag(t *testing.T, dir, text string) string {
	t.Helper()
	file := filepath.Join(dir, "http.yml")
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	return "--http.config.file=" + file
}

// mutualTLSServer starts a server that requires the certificate which it writes to dir.
func mutualTLSServer(t *testing.T, dir string, h http.HandlerFunc) (address string) {
	t.Helper()
	pool := makeCertificate(t, dir)
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"))
	require.NoError(t, err)
	s := httptest.NewUnstartedServer(h)
	s.Config.ErrorLog, s.EnableHTTP2 = log.New(io.Discard, "", 0), true
	s.TLS = &tls.Config{Certificates: []tls.Certificate{cert}, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert}
	s.StartTLS()
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

const clientTLS = "tls_config: {ca_file: cert.pem, cert_file: cert.pem, key_file: key.pem}\n"

// requiredArgs returns, for each command that calls a node, its required arguments, one per line.
func requiredArgs(t *testing.T) map[string]string {
	t.Helper()
	dir, block := t.TempDir(), t.TempDir()
	for _, name := range []string{"meta.json", "index", "chunks/000001"} {
		require.NoError(t, os.MkdirAll(filepath.Join(block, "chunks"), 0o777))
		require.NoError(t, os.WriteFile(filepath.Join(block, name), nil, 0o666))
	}
	policy := filepath.Join(dir, "retention.yml")
	require.NoError(t, os.WriteFile(policy, []byte("rules: []"), 0o666))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte("{}"), 0o666))
	return map[string]string{
		"deny samples": "up", "deny queries": "--dashboard=x", "deny remove": "id",
		"export": "--match=up", "query": "up",
		"config push": dir, "config diff": dir,
		"backup": "--to=" + t.TempDir(), "restore": "--from=" + t.TempDir(), "import": block, "rebuild": "node2",
		"remove-peer": "--id=n1", "quarantine lift": "--all", "bucket forget": "--block=x", "queries cancel": "--id=n1-1",
		"rules diff": t.TempDir(), "rules sync": t.TempDir(), "retention preview": policy, "delete-series": "--match=up",
		"rules backfill": "--start=1d\n--group=g", "metric-usage drop-rules": "up", "snapshot delete": "name",
	}
}

func TestEveryCommandUsesHTTPConfig(t *testing.T) {
	dir, required := t.TempDir(), requiredArgs(t)
	address := mutualTLSServer(t, dir, func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "hunter2" || !strings.HasPrefix(r.URL.Path, "/p/") {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		http.Error(w, `{"status":"error","error":"the role admin is required"}`, http.StatusForbidden)
	})
	config := httpConfigFlag(t, dir, clientTLS+"basic_auth: {username: me, password: hunter2}")
	tested := 0
	eachCommand(commands(), nil, func(path []string, c cli.Command) {
		if c.Define == nil || c.Define(io.Discard, io.Discard).App.GetFlag("url") == nil {
			return
		}
		tested++
		args := append(slices.Clone(path), "--url="+address+"/p/", config)
		if arg, ok := required[strings.Join(path, " ")]; ok {
			args = append(args, strings.Split(arg, "\n")...)
		}
		_, stderr, code := runCLI(t, args...)
		require.NotZero(t, code)
		require.Contains(t, stderr, "403 Forbidden: the role admin is required; use a user or client certificate", path)
	})
	require.GreaterOrEqual(t, tested, 14)
}

func TestConnectionErrorsNameRemedy(t *testing.T) {
	dir, other := t.TempDir(), t.TempDir()
	makeCertificate(t, other)
	unauthorized := func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "Unauthorized", http.StatusUnauthorized) }
	secure := mutualTLSServer(t, dir, unauthorized)
	plain := httptest.NewServer(http.HandlerFunc(unauthorized))
	defer plain.Close()
	for _, tc := range []struct{ url, config, want string }{
		{secure, clientTLS, "requires credentials: set basic_auth"},
		{"me:hunter2@" + secure, clientTLS, "rejected the credentials"},
		{secure, clientTLS + "basic_auth: {password: hunter2}", "user name is empty"},
		{"me@" + secure, clientTLS, "password is empty"},
		{secure, "", "start --url with https://"},
		{"https://" + plain.Listener.Addr().String(), "", "start --url with http://"},
		{"https://" + plain.Listener.Addr().String(), "", "if it is a load balancer, give it a certificate"},
		{"https://" + secure, "", "set tls_config.ca_file"},
		{secure, "tls_config: {ca_file: cert.pem, server_name: other}", "tls_config.server_name"},
		{secure, "tls_config: {ca_file: cert.pem}", "requires a client certificate"},
		{secure, "tls_config: {ca_file: cert.pem, max_version: TLS12}", "requires a client certificate"},
		{secure, "tls_config: {ca_file: cert.pem, cert_file: " + other + "/cert.pem, key_file: " + other + "/key.pem}", "rejected the client certificate"},
		{downAddress(t), "", "check that the node is running"},
	} {
		for _, name := range []string{"peers", "healthcheck"} {
			_, stderr, code := runCLI(t, name, "--url="+tc.url, httpConfigFlag(t, dir, tc.config))
			require.Equal(t, cli.ExitFailed, code)
			require.Contains(t, stderr, tc.want)
			require.NotContains(t, stderr, "hunter2")
		}
	}
}

func TestUsageErrorsHidePasswords(t *testing.T) {
	var requests atomic.Int32
	s := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	defer s.Close()
	host := s.Listener.Addr().String()
	for line, want := range map[string]string{
		"peers --url=http://me:p@HOST/hunter#x@HOST":     "percent-encode",
		"peers --url=me:hunter%zz@HOST":                  "percent-encode",
		"peers --url=HOST?hunter":                        "query string",
		"peers URL":                                      "position 1",
		"peers --url= URL":                               "position 2",
		"peers --url=http://me:my hunter pw@HOST":        "position 2",
		"peers --url=http://me:my --hunter pw@HOST":      "unknown long flag",
		"peers --url=http://me:my @hunter@HOST":          "file of arguments",
		"peers --ulr=URL":                                "'--ulr'",
		"peers --url=URL --ouput=json":                   "'--ouput'",
		"peers --url:URL":                                "unknown long flag",
		"peers -url=URL":                                 "'-u'",
		"peers --password hunter":                        "'--password'",
		"peers --output=URL":                             "must be one of",
		"peers --url=URL --url=URL":                      "cannot be repeated",
		"peers --http.config.file=URL":                   "not a URL",
		"healthcheck --timeout=URL":                      "invalid duration",
		"healthcheck --insecure=hunter":                  "use --insecure or --no-insecure",
		"import URL":                                     "does not exist",
		"backup list --from=. --external-label=hunter@h": "expected KEY=VALUE",
		"bucket URL":                                     "unknown command",
		"help URL":                                       "unknown command",
		"URL":                                            "unknown command",
		"peer --url=URL":                                 `did you mean "peers"`,
		"--url=URL peers":                                "'--url'",
		"--log.level=info peers":                         "must come before",
	} {
		args := strings.Fields(strings.NewReplacer("URL", "http://me:hunter@"+host, "HOST", host).Replace(line))
		stdout, stderr, code := runCLI(t, args...)
		require.NotZero(t, code, line)
		require.Contains(t, stderr, want, line)
		require.NotContains(t, stdout+stderr, "hunter", line)
	}
	require.Zero(t, requests.Load())
}
