// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"errors"
	"fmt"
	"math/big"
	"os"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// keySize is the number of random bytes in a key.
const keySize = 32

// NewKey returns a new random cluster key, formatted as a line of a key file.
func NewKey() string {
	key := make([]byte, keySize)
	_, _ = rand.Read(key) // Documented never to fail.
	return base64.StdEncoding.EncodeToString(key)
}

// KeyFileCredentials returns credentials derived from a file with one cluster key per line. Blank
// lines and lines that begin with # are ignored. The node authenticates with the first key and
// accepts peers that use any of the keys.
//
// To rotate keys without an outage, first append the new key on all nodes, then move it to the top,
// and finally remove the old key.
func KeyFileCredentials(file, id string) (*Credentials, error) {
	return newCredentials(func() ([]byte, error) { return os.ReadFile(file) }, func(b []byte) (tlsConfigs, error) {
		keys, err := parseKeys(b)
		if err != nil {
			return tlsConfigs{}, fmt.Errorf("%s: %w", file, err)
		}
		return configsFromKeys(keys, id)
	})
}

// RandomCredentials returns credentials derived from a new key that is stored nowhere, so no other
// process is accepted.
func RandomCredentials(id string) (*Credentials, error) {
	key := make([]byte, keySize)
	_, _ = rand.Read(key) // Documented never to fail.
	return fixedCredentials(key, id)
}

// InsecureCredentials returns credentials derived from a well-known key. They provide no
// authentication.
func InsecureCredentials(id string) (*Credentials, error) {
	return fixedCredentials(make([]byte, keySize), id)
}

func fixedCredentials(key []byte, id string) (*Credentials, error) {
	return newCredentials(func() ([]byte, error) { return nil, nil }, func([]byte) (tlsConfigs, error) {
		return configsFromKeys([][]byte{key}, id)
	})
}

// parseKeys parses a key file.
func parseKeys(file []byte) (keys [][]byte, err error) {
	text, err := textfile.DecodePlain(file)
	if err != nil {
		return nil, err
	}
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		key, err := base64.StdEncoding.DecodeString(line)
		if err != nil || len(key) != keySize {
			return nil, fmt.Errorf("line %d is not a key; generate one with: deucalion keygen", i+1)
		}
		if bytes.Equal(key, make([]byte, keySize)) {
			return nil, fmt.Errorf("line %d is an all-zero key, which is publicly known", i+1)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, errors.New("file contains no key; generate one with: deucalion keygen")
	}
	return keys, nil
}

// configsFromKeys returns the TLS configuration of node id. The first key signs the node's
// certificate, and all keys are trusted.
func configsFromKeys(keys [][]byte, id string) (tlsConfigs, error) {
	accepted := x509.NewCertPool()
	var own tls.Certificate
	for i, key := range keys {
		ca, private, err := deriveCA(key)
		if err != nil {
			return tlsConfigs{}, err
		}
		accepted.AddCert(ca)
		if i > 0 {
			continue
		}
		if own, err = issueCertificate(ca, private, id); err != nil {
			return tlsConfigs{}, err
		}
	}
	return tlsConfigs{
		fromKey: true,
		server: &tls.Config{
			Certificates: []tls.Certificate{own}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: accepted,
		},
		client: func(string) *tls.Config {
			return &tls.Config{
				Certificates: []tls.Certificate{own},
				// The certificate names a node ID and no address, so host name verification cannot
				// succeed. VerifyConnection checks the certificate chain instead.
				InsecureSkipVerify: true,
				VerifyConnection: func(s tls.ConnectionState) error {
					return verificationError(s, verifyChain(s.PeerCertificates[:1], accepted, x509.ExtKeyUsageServerAuth))
				},
			}
		},
	}, nil
}

// Derived certificates never expire. Anyone with the key can issue new ones, so expiry would add no
// security, and a wrong clock must not partition a node.
var (
	notBefore = time.Unix(0, 0)
	// "No well-defined expiration date" in RFC 5280, section 4.1.2.5.
	notAfter = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
)

const derivedCAName = "deucalion cluster"

// isDerived reports whether c claims to be derived from a cluster key. It does not verify c.
func isDerived(c *x509.Certificate) bool {
	return c.Issuer.CommonName == derivedCAName && c.NotAfter.Equal(notAfter)
}

// deriveCA derives a certificate authority from a cluster key. All nodes with the same key derive
// the same authority.
func deriveCA(key []byte) (*x509.Certificate, ed25519.PrivateKey, error) {
	seed, err := hkdf.Key(sha256.New, key, nil, "deucalion cluster authority 1", ed25519.SeedSize)
	if err != nil {
		return nil, nil, err
	}
	private := ed25519.NewKeyFromSeed(seed)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: derivedCAName},
		NotBefore: notBefore, NotAfter: notAfter,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		return nil, nil, err
	}
	ca, err := x509.ParseCertificate(der)
	return ca, private, err
}

// issueCertificate generates a key pair and a certificate for node id.
func issueCertificate(ca *x509.Certificate, by ed25519.PrivateKey, id string) (tls.Certificate, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	serial := make([]byte, 16)
	_, _ = rand.Read(serial)
	template := &x509.Certificate{
		SerialNumber: new(big.Int).SetBytes(serial), Subject: pkix.Name{CommonName: id},
		NotBefore: notBefore, NotAfter: notAfter,
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca, public, by)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, err
}
