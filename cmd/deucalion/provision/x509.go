// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"
)

const (
	day        = 24 * time.Hour
	caValidity = 3650 * day
	// validity stays below the 825 days that Apple's systems accept for a server certificate.
	validity = 730 * day
	// backdating makes a new certificate valid on machines whose clocks are behind.
	backdating = day

	// issuedMark is the organizational unit of the certificates that this package issues. It never
	// replaces any other certificate.
	issuedMark = "deucalion init"
	// sharedName is in the certificate of every machine, because nginx verifies one name for all nodes.
	sharedName = "deucalion"
)

func issuedHere(c *x509.Certificate) bool {
	return slices.Contains(c.Subject.OrganizationalUnit, issuedMark)
}

func selfSigned(c *x509.Certificate) bool { return bytes.Equal(c.RawIssuer, c.RawSubject) }

func hasKey(c *x509.Certificate, key crypto.Signer) bool {
	public, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
	return ok && public.Equal(c.PublicKey)
}

func date(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// newKey returns a P-256 key, which all browsers support, and its PEM form.
func newKey() (crypto.Signer, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}

func parseKey(text []byte) (crypto.Signer, error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		var key any
		var err error
		switch {
		case strings.Contains(block.Type+block.Headers["Proc-Type"], "ENCRYPTED"):
			return nil, errors.New("the key is protected by a passphrase; decrypt it with openssl pkey")
		case block.Type == "PRIVATE KEY":
			key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
		case block.Type == "EC PRIVATE KEY":
			key, err = x509.ParseECPrivateKey(block.Bytes)
		case block.Type == "RSA PRIVATE KEY":
			key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
		}
		if err != nil {
			return nil, err
		}
		if signer, ok := key.(crypto.Signer); ok {
			return signer, nil
		}
	}
	return nil, errors.New("the file holds no private key in PEM format")
}

func parseCertificates(text []byte) (certificates []*x509.Certificate, _ error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if strings.Contains(block.Type, "PRIVATE KEY") {
			return nil, errors.New("the file holds a private key; move the key to a file of its own")
		}
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		certificates = append(certificates, c)
	}
	if len(certificates) == 0 {
		return nil, errors.New("the file holds no certificate in PEM format")
	}
	if len(certificates) != bytes.Count(text, []byte("-----BEGIN CERTIFICATE-----")) {
		return nil, errors.New("a certificate in the file is truncated or malformed")
	}
	return certificates, nil
}

func encodeCertificates(certificates ...*x509.Certificate) (text []byte) {
	for _, c := range certificates {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return text
}

// newCAName returns a name of its own for each CA, because browsers confuse CAs of the same name.
func newCAName() pkix.Name {
	return pkix.Name{CommonName: "Deucalion CA " + rand.Text()[:8], OrganizationalUnit: []string{issuedMark}}
}

func issueCA(name pkix.Name, key crypto.Signer, now time.Time) (*x509.Certificate, error) {
	template := &x509.Certificate{
		Subject: name, NotBefore: now.Add(-backdating), NotAfter: now.Add(caValidity),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	return sign(template, key, template, key)
}

func issueForMachine(machine string, names []string, key crypto.Signer, ca *authority, now time.Time) (*x509.Certificate, error) {
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: machine, OrganizationalUnit: []string{issuedMark}},
		NotBefore: now.Add(-backdating), NotAfter: now.Add(validity),
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, name := range names {
		ip := net.ParseIP(name)
		if ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	return sign(template, key, ca.issuer, ca.key)
}

func sign(template *x509.Certificate, key crypto.Signer, issuer *x509.Certificate, issuerKey crypto.Signer) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, issuer, key.Public(), issuerKey)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// verify returns an error unless a client that trusts the given CAs would accept chain from
// machine. The chain must lead to a root, because HAProxy and nginx do not trust an intermediate by
// itself.
func verify(chain []*x509.Certificate, key crypto.Signer, machine string, trusted []*x509.Certificate, now time.Time) error {
	leaf := chain[0]
	switch {
	case !hasKey(leaf, key):
		return fmt.Errorf("its first certificate does not match %s; the machine's certificate comes first, and intermediates follow", keyFile)
	case now.After(leaf.NotAfter):
		return fmt.Errorf("it expired on %s", date(leaf.NotAfter))
	case now.Before(leaf.NotBefore):
		return fmt.Errorf("it is not valid before %s; check the clock of this machine", leaf.NotBefore.UTC().Format(time.RFC3339))
	case leaf.VerifyHostname(machine) != nil:
		return fmt.Errorf("it lacks the subject alternative name %s: %w", machine, leaf.VerifyHostname(machine))
	case leaf.KeyUsage != 0 && leaf.KeyUsage&x509.KeyUsageDigitalSignature == 0:
		return errors.New("its key usage does not allow digital signatures")
	}
	roots, intermediates := x509.NewCertPool(), x509.NewCertPool()
	for _, c := range slices.Concat(chain[1:], trusted) {
		if !selfSigned(c) {
			intermediates.AddCert(c)
		} else if slices.ContainsFunc(trusted, c.Equal) {
			roots.AddCert(c)
		}
	}
	_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, CurrentTime: now})
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.IncompatibleUsage {
		return errors.New("its extended key usage does not allow server authentication")
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("it does not lead to a root in %s; put the root certificate there, and append intermediates to %s: %w",
			caFile, certificateFile, err)
	}
	return err
}
