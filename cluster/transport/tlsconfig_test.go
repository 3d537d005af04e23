// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
)

// pki is a certificate authority that writes its files to a directory.
type pki struct {
	dir string
	ca  *x509.Certificate
	key *ecdsa.PrivateKey
}

func newPKI(t *testing.T, dir string) *pki {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	p := &pki{dir: dir, key: key}
	p.ca = &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "ca"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	p.issue(t, "ca", p.ca, key)
	return p
}

// issue writes a certificate and its key.
func (p *pki) issue(t *testing.T, name string, c *x509.Certificate, key *ecdsa.PrivateKey) {
	t.Helper()
	der, err := x509.CreateCertificate(rand.Reader, c, p.ca, key.Public(), p.key)
	require.NoError(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	for file, block := range map[string]*pem.Block{".pem": {Type: "CERTIFICATE", Bytes: der}, "-key.pem": {Type: "PRIVATE KEY", Bytes: private}} {
		require.NoError(t, os.WriteFile(filepath.Join(p.dir, name+file), pem.EncodeToMemory(block), 0o600))
	}
}

func (p *pki) node(t *testing.T, name string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	p.issue(t, name, &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		DNSNames: []string{name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, key)
}

// config writes a TLS configuration in Alertmanager's format and appends more to its server
// section.
func (p *pki) config(t *testing.T, name, more string) string {
	t.Helper()
	file := filepath.Join(p.dir, name+".yml")
	require.NoError(t, os.WriteFile(file, []byte(`
tls_server_config: {cert_file: `+name+`.pem, key_file: `+name+`-key.pem, client_ca_file: ca.pem`+more+`}
tls_client_config: {cert_file: `+name+`.pem, key_file: `+name+`-key.pem, ca_file: ca.pem}
`), 0o600))
	return file
}

// Operator-provided certificates admit only the allowed SANs and are reloaded when they change.
func TestFiles(t *testing.T) {
	p := newPKI(t, t.TempDir())
	transports := map[string]*Transport{}
	for _, name := range []string{"n1", "n2", "laptop"} {
		p.node(t, name)
		c, err := TLSFileCredentials(p.config(t, name, ", client_auth_type: RequireAndVerifyClientCert, client_allowed_sans: [n1, n2]"))
		require.NoError(t, err)
		transports[name], _ = open(t, name, c, TCP{})
		echo(t, transports[name], Raft)
	}
	to := transports["n1"].Addr().String()
	_, err := roundTrip(t, transports["n2"], Raft, "n1", to, "hello")
	require.NoError(t, err)
	_, err = roundTrip(t, transports["laptop"], Raft, "n1", to, "hello")
	require.Error(t, err)

	fresh := newPKI(t, p.dir)
	fresh.node(t, "n1")
	_, err = roundTrip(t, transports["n2"], Raft, "n1", to, "hello")
	require.Error(t, err, "n2 still has a certificate from the old authority")
	fresh.node(t, "n2")
	_, err = roundTrip(t, transports["n2"], Raft, "n1", to, "hello")
	require.NoError(t, err)
}

func TestExpiryMetricFollowsTheCertificatesInUse(t *testing.T) {
	p := newPKI(t, t.TempDir())
	p.node(t, "n1")
	c, err := TLSFileCredentials(p.config(t, "n1", ", client_auth_type: RequireAndVerifyClientCert"))
	require.NoError(t, err)
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(c.Collector())
	expiries := func() map[string]int64 {
		families, err := registry.Gather()
		require.NoError(t, err)
		found := map[string]int64{}
		for _, m := range families[0].GetMetric() {
			found[m.GetLabel()[0].GetValue()] = int64(m.GetGauge().GetValue())
		}
		return found
	}
	require.Len(t, expiries(), 4)

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	end, caEnd := time.Now().Add(48*time.Hour).Unix(), p.ca.NotAfter.Unix()
	p.issue(t, "n1", &x509.Certificate{DNSNames: []string{"n1"}, NotAfter: time.Unix(end, 0)}, key)
	want := map[string]int64{"server": end, "client": end, "server_ca": caEnd, "client_ca": caEnd}
	require.Equal(t, want, expiries())

	p.node(t, "n1")
	require.NoError(t, os.WriteFile(filepath.Join(p.dir, "n1-key.pem"), nil, 0o600))
	require.Equal(t, want, expiries(), "a certificate without its key is not in use")
}

func TestInsecureTLSConfigIsRejected(t *testing.T) {
	p := newPKI(t, t.TempDir())
	p.node(t, "n1")
	_, err := TLSFileCredentials(p.config(t, "n1", ", client_auth_type: VerifyClientCertIfGiven"))
	require.ErrorContains(t, err, "tls_server_config does not authenticate clients")
	file := filepath.Join(p.dir, "x.yml")
	require.NoError(t, os.WriteFile(file, []byte(`
tls_server_config: {cert_file: n1.pem, key_file: n1-key.pem, client_ca_file: ca.pem, client_auth_type: RequireAndVerifyClientCert}
tls_client_config: {insecure_skip_verify: true}
`), 0o600))
	_, err = TLSFileCredentials(file)
	require.ErrorContains(t, err, "insecure_skip_verify")
}
