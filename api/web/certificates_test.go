// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
)

// certificateDir is a directory with key.pem, the key of all its certificates.
type certificateDir struct {
	t    *testing.T
	path string
	key  ed25519.PrivateKey
}

func newCertificateDir(t *testing.T) certificateDir {
	d := certificateDir{t, t.TempDir(), ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
	der, err := x509.MarshalPKCS8PrivateKey(d.key)
	require.NoError(t, err)
	d.write("key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})))
	return d
}

func (d certificateDir) write(name, text string) {
	require.NoError(d.t, os.WriteFile(filepath.Join(d.path, name), []byte(text), 0o600))
}

func (d certificateDir) issue(template *x509.Certificate, issuer string) string {
	parent := &x509.Certificate{Subject: pkix.Name{CommonName: issuer}}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, d.key.Public(), d.key)
	require.NoError(d.t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

func TestPublishedAddressMatchesTheCertificate(t *testing.T) {
	d := newCertificateDir(t)
	d.write("web.yml", "tls_server_config: {cert_file: node.pem, key_file: key.pem}")
	for _, c := range []struct {
		certificate *x509.Certificate
		want        string
	}{
		{&x509.Certificate{DNSNames: []string{"node1"}}, "node1"},
		{&x509.Certificate{DNSNames: []string{"node1.example.com"}}, "127.0.0.1"},
		{&x509.Certificate{DNSNames: []string{"node1"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}, "127.0.0.1"},
	} {
		d.write("node.pem", d.issue(c.certificate, "root"))
		s, err := Listen(BindTCP, []string{"127.0.0.1:0"}, 8, filepath.Join(d.path, "web.yml"), slog.New(slog.DiscardHandler), nil)
		require.NoError(t, err)
		require.Equal(t, fmt.Sprintf("%s:%d", c.want, s.Addr().(*net.TCPAddr).Port), s.PublishedAddress("node1"))
		require.NoError(t, s.listeners[0].Close())
	}
}

func TestExpiryMetricFollowsTheFiles(t *testing.T) {
	d := newCertificateDir(t)
	write := d.write
	issue := func(name, issuer string, end int64) string {
		template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotAfter: time.Unix(end, 0), IsCA: true, BasicConstraintsValid: true}
		return d.issue(template, issuer)
	}
	write("node.pem", issue("node", "root", 1000))
	write("ca.pem", issue("retired", "retired", 10)+issue("root", "root", 5000)+issue("next", "next", 9000))
	write("web.yml", "tls_server_config: {cert_file: node.pem, key_file: key.pem, client_ca_file: ca.pem, client_auth_type: VerifyClientCertIfGiven}")

	registry := prometheus.NewPedanticRegistry()
	_, err := Listen(BindTCP, nil, 8, filepath.Join(d.path, "web.yml"), slog.New(slog.DiscardHandler), registry)
	require.NoError(t, err)
	expiries := func() map[string]float64 {
		families, err := registry.Gather()
		require.NoError(t, err)
		found := map[string]float64{}
		for _, family := range families {
			for _, m := range family.GetMetric() {
				if family.GetName() == "deucalion_tls_certificate_expiry_timestamp_seconds" {
					found[m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
				}
			}
		}
		return found
	}
	require.Equal(t, map[string]float64{"server": 1000, "client_ca": 5000}, expiries(), "only the CA that has issued the certificate counts")

	write("node.pem", issue("node", "intermediate", 3000)+issue("intermediate", "root", 2000))
	write("ca.pem", issue("root", "root", 5000)+issue("root", "root", 7000))
	require.Equal(t, map[string]float64{"server": 2000, "client_ca": 7000}, expiries(), "an intermediate that expires first, and a renewed CA")

	write("ca.pem", issue("retired", "retired", 10)+issue("clients", "clients", 4000))
	require.Equal(t, map[string]float64{"server": 2000, "client_ca": 4000}, expiries(), "a CA for clients only")

	write("node.pem", "")
	require.Equal(t, map[string]float64{"client_ca": 4000}, expiries(), "a broken file must not fail the scrape")
}
