// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// handshake connects a client that trusts ca.pem to a server with the files of a machine.
func (s *site) handshake(machine string) error {
	pair, err := tls.LoadX509KeyPair(s.path(machine+"/node.pem"), s.path(machine+"/node-key.pem"))
	require.NoError(s, err)
	roots := x509.NewCertPool()
	require.True(s, roots.AppendCertsFromPEM([]byte(s.read(caFile))))
	client, server := net.Pipe()
	defer client.Close()
	go func() {
		defer server.Close()
		_ = tls.Server(server, &tls.Config{Certificates: []tls.Certificate{pair}, SessionTicketsDisabled: true}).Handshake()
	}()
	return tls.Client(client, &tls.Config{RootCAs: roots, ServerName: machine, Time: func() time.Time { return s.now }}).Handshake()
}

func (s *site) certificate(name string) *x509.Certificate {
	chain, err := parseCertificates([]byte(s.read(name)))
	require.NoError(s, err)
	return chain[0]
}

func TestCertificatesStayValidForDecades(t *testing.T) {
	s := emptySite(t)
	machines := []string{"node1", "10.0.0.2", "fd00::3"}
	s.update(Options{Add: machines})
	first := s.files()
	leaf := s.certificate("node1/node.pem")
	require.LessOrEqual(t, leaf.NotAfter.Sub(leaf.NotBefore), 825*day)

	for range 50 {
		s.now = s.now.Add(150 * day)
		previousCA := s.read(caFile)
		for _, machine := range machines {
			require.NoError(t, s.handshake(machine))
		}
		result := s.update(Options{})
		require.Equal(t, first["node1/deucalion.args"], s.read("node1/deucalion.args"))
		if renewed := s.read(caFile); renewed != previousCA {
			require.Contains(t, notes(result), "Give the new operator/ca.pem to all clients")
			s.update(Options{Renew: true})
			s.write(caFile, previousCA)
			require.NoError(t, s.handshake("node1"), "clients have time to get the renewed CA")
			s.write(caFile, renewed)
		}
	}
	for _, name := range []string{caKeyFile, "node1/node-key.pem", "operator/cluster.key"} {
		require.Equal(t, first[name], s.read(name))
	}
}

func TestRenew(t *testing.T) {
	s := newSite(t)
	s.now = s.now.Add(500 * day)
	require.Empty(t, s.update(Options{}).Changed)
	result := s.update(Options{Renew: true})
	require.Equal(t, []string{"metrics", "node1", "node2", "node3", "operator"}, result.Changed)
	require.Contains(t, s.read("metrics/haproxy/listen.pem"), s.read("metrics/node.pem"))

	key := s.read(caKeyFile)
	s.remove(caKeyFile)
	require.Contains(t, notes(s.update(Options{})), "operator/ca-key.pem is missing")
	s.now = s.now.Add(600 * day)
	require.Contains(t, notes(s.update(Options{})), "cannot be renewed without operator/ca-key.pem")
	s.write(caKeyFile, key)
	s.now = s.now.Add(200 * day)
	s.update(Options{})
	require.NoError(t, s.handshake("node1"), "an expired certificate is renewed too")
}

// issuer is a certificate of the operator's own CA, with its key.
type issuer struct {
	*x509.Certificate
	key    crypto.Signer
	keyPEM string
}

func (i issuer) pem() string { return string(encodeCertificates(i.Certificate)) }

// issue signs template with parent, or with its own key if parent is nil.
func (s *site) issue(template *x509.Certificate, parent *issuer) *issuer {
	key, text, err := newKey()
	require.NoError(s, err)
	if parent == nil {
		parent = &issuer{Certificate: template, key: key}
	}
	c, err := sign(template, key, parent.Certificate, parent.key)
	require.NoError(s, err)
	return &issuer{c, key, string(text)}
}

func (s *site) newCA(name string, parent *issuer) *issuer {
	return s.issue(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: s.now.Add(-day), NotAfter: s.now.Add(caValidity),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}, parent)
}

func (s *site) supply(machine string, ca *issuer, change func(*x509.Certificate)) {
	template := &x509.Certificate{DNSNames: []string{machine}, NotBefore: s.now.Add(-day), NotAfter: s.now.Add(365 * day)}
	if change != nil {
		change(template)
	}
	leaf := s.issue(template, ca)
	s.write(machine+"/node.pem", leaf.pem()+ca.pem())
	s.write(machine+"/node-key.pem", leaf.keyPEM)
}

func TestSuppliedCertificates(t *testing.T) {
	s := emptySite(t)
	root := s.newCA("root", nil)
	ca := s.newCA("intermediate", root)
	o := Options{Add: []string{"a.example.com", "b.example.com"}, Balancer: new("a.example.com")}
	s.supply("a.example.com", ca, nil)
	s.refuses(o, "does not lead to a root in operator/ca.pem")
	s.write(caFile, ca.pem())
	s.refuses(o, "does not lead to a root")
	s.write(caFile, root.pem()+root.keyPEM)
	s.refuses(o, "holds a private key")
	s.write(caFile, root.pem())
	s.refuses(o, "cannot issue a certificate for b.example.com")

	for want, change := range map[string]func(*x509.Certificate){
		"lacks the subject alternative name": func(c *x509.Certificate) { c.DNSNames, c.Subject.CommonName = nil, "b.example.com" },
		"expired on":                         func(c *x509.Certificate) { c.NotAfter = s.now.Add(-time.Hour) },
		"not valid before":                   func(c *x509.Certificate) { c.NotBefore = s.now.Add(time.Hour) },
		"server authentication":              func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} },
		"digital signatures":                 func(c *x509.Certificate) { c.KeyUsage = x509.KeyUsageKeyEncipherment },
	} {
		s.supply("b.example.com", ca, change)
		s.refuses(o, want)
	}
	s.supply("b.example.com", ca, nil)
	s.write("b.example.com/node.pem", asPowerShellSaves(s.read("b.example.com/node.pem")))
	s.refuses(o, "save them as ASCII")
	s.write("b.example.com/node-key.pem", ca.keyPEM)
	s.refuses(o, "does not match node-key.pem")

	s.supply("b.example.com", ca, func(c *x509.Certificate) { c.NotAfter = s.now.Add(900 * day) })
	result := s.update(o)
	require.Contains(t, notes(result), "Apple's systems reject it")
	require.Contains(t, notes(result), "nginx needs a name that is in the certificates of all nodes")
	s.refuses(Options{BalancerProgram: new(Nginx)}, "nginx needs a name that is in the certificates of all nodes")
	s.refuses(Options{DNSNames: []string{"alias.example.com"}}, "is not valid for alias.example.com")
	require.NoFileExists(t, s.path(caKeyFile))
	require.NoError(t, s.handshake("b.example.com"))

	for _, machine := range o.Add {
		s.supply(machine, ca, func(c *x509.Certificate) { c.DNSNames = []string{"*.example.com"} })
	}
	require.Contains(t, s.update(Options{}).Changed, "b.example.com", "the operator has replaced its certificate")
	require.Contains(t, s.read("a.example.com/nginx/conf.d/deucalion.conf"), "proxy_ssl_name deucalion.example.com;")

	// Not even the key of the CA makes the command replace a supplied certificate.
	supplied := s.read("a.example.com/node.pem")
	s.write(caKeyFile, ca.keyPEM)
	s.refuses(Options{}, "is not the key of a certificate")
	s.write(caFile, root.pem()+ca.pem())
	require.Contains(t, notes(s.update(Options{Add: []string{"c"}, Renew: true})), "renew it with your CA")
	require.Equal(t, supplied, s.read("a.example.com/node.pem"))
	s.write(caFile, root.pem())
	require.NoError(t, s.handshake("c"), "a client needs only the root")
}

func TestChangeOfCA(t *testing.T) {
	s := newSite(t)
	ca := s.newCA("new", nil)
	s.write(caFile, s.read(caFile)+ca.pem())
	s.write(caKeyFile, ca.keyPEM)
	old := s.read("node1/node.pem")
	s.update(Options{})
	require.Equal(t, old, s.read("node1/node.pem"), "the clients do not trust the new CA yet")
	require.Equal(t, s.read(caFile), s.read("metrics/haproxy/ca.pem"))
	s.update(Options{Renew: true})
	s.write(caFile, ca.pem())
	require.NoError(t, s.handshake("node1"))
}
