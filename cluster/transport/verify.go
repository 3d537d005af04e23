// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
)

var errNotAllowed = errors.New("name not allowed")

// nodeVerifier decides which operator-provided certificates belong to nodes.
//
// Gossip dials IP addresses, which certificates often do not contain. A server is therefore
// identified like a client, by client_allowed_sans. All nodes have the same privileges, so it does
// not matter to security which of them answers.
type nodeVerifier struct {
	serverCAs  *x509.CertPool // Nil means the system's authorities.
	clientCAs  *x509.CertPool
	serverName string   // server_name, or empty.
	allowed    []string // client_allowed_sans. Nil allows every certificate of clientCAs.
	// serversUnlisted is set if this node has a separate server certificate that allowed does not
	// list. Its peers' server certificates are then identified by server_name or their address.
	serversUnlisted bool
}

// verifyClient checks the name of a client. crypto/tls has already verified its chain.
func (v nodeVerifier) verifyClient(s tls.ConnectionState) error {
	return verificationError(s, v.checkAllowed(s.PeerCertificates[0]))
}

// verifyServer checks the chain and the name of the server that answered at host.
func (v nodeVerifier) verifyServer(s tls.ConnectionState, host string) error {
	err := verifyChain(s.PeerCertificates, v.serverCAs, x509.ExtKeyUsageServerAuth)
	if err == nil {
		err = v.checkServerName(s.PeerCertificates, host)
	}
	return verificationError(s, err)
}

func (v nodeVerifier) checkServerName(chain []*x509.Certificate, host string) error {
	leaf := chain[0]
	if v.serverName != "" {
		if err := leaf.VerifyHostname(v.serverName); err != nil {
			return err
		}
		host = v.serverName
	}
	if v.allowed == nil {
		// A certificate that this node would accept from a client has full access anyway.
		err := leaf.VerifyHostname(host)
		if err != nil && verifyChain(chain, v.clientCAs, x509.ExtKeyUsageClientAuth) == nil {
			return nil
		}
		return err
	}
	err := v.checkAllowed(leaf)
	if err != nil && v.serversUnlisted {
		return leaf.VerifyHostname(host)
	}
	return err
}

// checkAllowed compares names literally, as exporter-toolkit does. Expanding a wildcard on either
// side would admit other certificates of the same domain.
func (v nodeVerifier) checkAllowed(c *x509.Certificate) error {
	names := slices.Concat(c.DNSNames, c.EmailAddresses)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	for _, uri := range c.URIs {
		names = append(names, uri.String())
	}
	if v.allowed == nil || slices.ContainsFunc(names, func(name string) bool { return slices.Contains(v.allowed, name) }) {
		return nil
	}
	return fmt.Errorf("%w: the certificate is for %q", errNotAllowed, names)
}

// verifyChain verifies the first certificate of chain, using the others as intermediates.
func verifyChain(chain []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage) error {
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{usage}})
	return err
}

// verificationError wraps err, unless it is nil, like the errors of crypto/tls's own verification.
func verificationError(s tls.ConnectionState, err error) error {
	if err == nil {
		return nil
	}
	return &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
}
