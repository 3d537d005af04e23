// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// certSpec describes a certificate. By default it is valid for clients and servers.
type certSpec struct {
	names []string // DNS names and IP addresses.
	usage x509.ExtKeyUsage
	shift time.Duration // Moves the two hours of validity.
}

func named(names ...string) certSpec { return certSpec{names: names} }

func (p *pki) read(t *testing.T, file string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(p.dir, file))
	require.NoError(t, err)
	return b
}

func (p *pki) write(t *testing.T, file string, b []byte) string {
	t.Helper()
	file = filepath.Join(p.dir, file)
	require.NoError(t, os.WriteFile(file, b, 0o600))
	return file
}

// leaf writes a certificate as cert-manager does: signed by an intermediate authority, which
// follows it in the file.
func (p *pki) leaf(t *testing.T, file string, s certSpec) {
	t.Helper()
	keys := make([]*ecdsa.PrivateKey, 2)
	for i := range keys {
		var err error
		keys[i], err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		require.NoError(t, err)
	}
	ca := *p.ca
	ca.Subject = pkix.Name{CommonName: "intermediate"}
	p.issue(t, "intermediate", &ca, keys[0])
	c := &x509.Certificate{
		SerialNumber: big.NewInt(3), NotBefore: time.Now().Add(s.shift - time.Hour), NotAfter: time.Now().Add(s.shift + time.Hour),
		ExtKeyUsage: []x509.ExtKeyUsage{cmp.Or(s.usage, x509.ExtKeyUsageServerAuth), cmp.Or(s.usage, x509.ExtKeyUsageClientAuth)},
	}
	for _, name := range s.names {
		if ip := net.ParseIP(name); ip != nil {
			c.IPAddresses = append(c.IPAddresses, ip)
		} else {
			c.DNSNames = append(c.DNSNames, name)
		}
	}
	(&pki{dir: p.dir, ca: &ca, key: keys[0]}).issue(t, file, c, keys[1])
	p.write(t, file+".pem", slices.Concat(p.read(t, file+".pem"), p.read(t, "intermediate.pem")))
}

// nodeSpec describes the credentials of a node.
type nodeSpec struct {
	cert       certSpec
	clientCert *certSpec // A separate certificate for dialing.
	allowed    string    // client_allowed_sans in YAML.
	serverName string
	foreign    bool // The certificate is from an authority that no node trusts.
	key        bool // The node uses a new cluster key instead.
}

func (p *pki) start(t *testing.T, id string, s nodeSpec) (*Transport, *rejections) {
	t.Helper()
	if s.key {
		return open(t, id, withKeys(t, keyFile(t, NewKey()), id), TCP{})
	}
	issuer, client := p, id
	if s.foreign {
		issuer = newPKI(t, t.TempDir())
		issuer.dir = p.dir
	}
	issuer.leaf(t, id, s.cert)
	if s.clientCert != nil {
		client += "-client"
		issuer.leaf(t, client, *s.clientCert)
	}
	c, err := TLSFileCredentials(p.write(t, id+".yml", fmt.Appendf(nil, `
tls_server_config: {cert_file: %[1]s.pem, key_file: %[1]s-key.pem, client_ca_file: ca.pem,
  client_auth_type: RequireAndVerifyClientCert, client_allowed_sans: %[3]s}
tls_client_config: {cert_file: %[2]s.pem, key_file: %[2]s-key.pem, ca_file: ca.pem, server_name: %[4]q}
`, id, client, cmp.Or(s.allowed, "null"), s.serverName)))
	require.NoError(t, err)
	return open(t, id, c, TCP{})
}

// first waits for a rejection and returns it.
func (r *rejections) first(t *testing.T) error {
	t.Helper()
	require.Eventually(t, func() bool { return r.count() > 0 }, 10*time.Second, time.Millisecond)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.errs[0]
}

// Nodes dial each other by IP address in all of these cases.
func TestAcceptedCertificates(t *testing.T) {
	for name, s := range map[string]nodeSpec{
		"DNS name":               {cert: named("n-0.db.svc"), allowed: "[n-0.db.svc, n-1.db.svc]"},
		"wildcard":               {cert: named("*.db.svc"), allowed: `["*.db.svc"]`},
		"DNS name without list":  {cert: named("n-0.db.svc")},
		"IP address":             {cert: named("127.0.0.1"), allowed: "[127.0.0.1]"},
		"server_name":            {cert: named("*.db.svc", "n"), allowed: "[n]", serverName: "any.db.svc"},
		"two certificates":       {cert: certSpec{names: []string{"127.0.0.1"}, usage: x509.ExtKeyUsageServerAuth}, clientCert: new(named("n")), allowed: "[n]"},
		"two and server_name":    {cert: named("db"), clientCert: new(named("n")), allowed: "[n]", serverName: "db"},
		"two, both in the list":  {cert: named("db"), clientCert: new(named("n")), allowed: "[n, db]"},
		"two, and no list given": {cert: certSpec{names: []string{"127.0.0.1"}, usage: x509.ExtKeyUsageServerAuth}, clientCert: new(named("n"))},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPKI(t, t.TempDir())
			a, _ := p.start(t, "a", s)
			b, _ := p.start(t, "b", s)
			echo(t, b, Raft)
			_, err := roundTrip(t, a, Raft, "b", b.Addr().String(), "hello")
			require.NoError(t, err)
		})
	}
}

// Both ends of a failed handshake name its cause.
func TestRejectedCertificates(t *testing.T) {
	node := func(c certSpec) nodeSpec {
		if c.names == nil {
			c.names = []string{"n.db.svc"}
		}
		return nodeSpec{cert: c, allowed: `[n.db.svc, "*.all.svc"]`}
	}
	good, foreign, pinned := node(certSpec{}), node(certSpec{}), node(certSpec{})
	foreign.foreign, pinned.serverName = true, "other"
	check := func(name string, dialer, listener nodeSpec, want cause, dialerIsRejected bool) {
		t.Run(name, func(t *testing.T) {
			p := newPKI(t, t.TempDir())
			a, _ := p.start(t, "a", dialer)
			b, rejected := p.start(t, "b", listener)
			_, verifier := roundTrip(t, a, Raft, "b", b.Addr().String(), "")
			require.Error(t, verifier)
			owner := rejected.first(t)
			if dialerIsRejected {
				owner, verifier = verifier, owner
			}
			require.ErrorContains(t, verifier, want.explain("the peer", "this node"))
			require.ErrorContains(t, owner, want.explain("this node", "the peer"))
		})
	}
	for name, c := range map[string]struct {
		bad  nodeSpec
		want cause
	}{
		"expired":               {node(certSpec{shift: -2 * time.Hour}), causeExpired},
		"not yet valid":         {node(certSpec{shift: 2 * time.Hour}), causeNotYetValid},
		"unknown authority":     {foreign, causeAuthority},
		"not allowed":           {node(named("grafana", "127.0.0.1")), causeNotAllowed},
		"unlisted wildcard":     {node(named("*.db.svc")), causeNotAllowed},
		"name below a wildcard": {node(named("grafana.all.svc")), causeNotAllowed},
	} {
		check(name+" client", c.bad, good, c.want, true)
		check(name+" server", good, c.bad, c.want, false)
	}
	serverOnly := node(certSpec{usage: x509.ExtKeyUsageServerAuth})
	check("no clientAuth", serverOnly, good, causeClientUsage, true)
	check("no serverAuth", good, node(certSpec{usage: x509.ExtKeyUsageClientAuth}), causeServerUsage, false)
	check("wrong server_name", pinned, good, causeHostname, false)
	check("server_name does not replace the list", pinned, node(named("other")), causeNotAllowed, false)
	check("web server without a list", nodeSpec{cert: named("n")}, serverOnly, causeHostname, false)
	check("unlisted servers need the address", nodeSpec{cert: named("127.0.0.1"), clientCert: new(named("n")), allowed: "[n]"}, good, causeHostname, false)
	check("key dials certificate", nodeSpec{key: true}, good, causeWantsKey, false)
	check("certificate dials key", good, nodeSpec{key: true}, causeHasKey, false)
	check("another key", nodeSpec{key: true}, nodeSpec{key: true}, causeAuthority, false)
}

func TestPlainTextPeers(t *testing.T) {
	node, rejected := open(t, "a", withKeys(t, keyFile(t, NewKey()), "a"), TCP{})
	web := httptest.NewServer(http.NotFoundHandler())
	defer web.Close()
	_, err := roundTrip(t, node, Raft, "", web.Listener.Addr().String(), "")
	require.ErrorContains(t, err, "plain text")

	c, err := net.Dial("tcp", node.Addr().String())
	require.NoError(t, err)
	defer c.Close()
	_, err = io.WriteString(c, "GET / HTTP/1.1\r\n\r\n")
	require.NoError(t, err)
	require.ErrorContains(t, rejected.first(t), "plain text")
}

// A node keeps its certificate until both files of the new one are in place.
func TestCertificateRenewal(t *testing.T) {
	p := newPKI(t, t.TempDir())
	a, _ := p.start(t, "a", nodeSpec{cert: named("n"), allowed: "[n]"})
	echo(t, a, Raft)
	dial := func() error {
		_, err := roundTrip(t, a, Raft, "a", a.Addr().String(), "")
		return err
	}
	p.leaf(t, "next", named("renamed"))
	p.write(t, "a.pem", p.read(t, "next.pem"))
	require.NoError(t, dial())
	require.Error(t, a.config.Credentials.Check())
	p.write(t, "a-key.pem", p.read(t, "next-key.pem"))
	require.ErrorContains(t, dial(), `the certificate is for ["renamed"]`)
}
