// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// cause is the reason for rejecting a certificate. The values are sent between nodes.
type cause byte

const (
	causeUnknown     cause = 0
	causeAuthority   cause = 'a'
	causeExpired     cause = 'e'
	causeNotYetValid cause = 'y'
	causeNotAllowed  cause = 'n'
	causeHostname    cause = 'h'
	causeClientUsage cause = 'c'
	causeServerUsage cause = 's'
	causeWantsKey    cause = 'k' // The verifier uses a cluster key, and the other node does not.
	causeHasKey      cause = 'K' // The reverse.
)

// explanations describe each cause. OWNER is the node whose certificate was rejected, and VERIFIER
// is the node that rejected it.
var explanations = map[cause]string{
	causeAuthority: "OWNER uses another key or certificate authority than VERIFIER, or one of them was started without a key, " +
		"or the cert_file of OWNER lacks an intermediate certificate",
	causeExpired:     "the certificate of OWNER or of its CA has expired; renew it, or check the clock of VERIFIER",
	causeNotYetValid: "the certificate of OWNER or of its CA is not yet valid; check the clocks of VERIFIER and of the CA",
	causeNotAllowed:  "the certificate of OWNER has no name that is listed in client_allowed_sans on VERIFIER",
	causeHostname: "the certificate of OWNER is not valid for the server_name or address that VERIFIER dialed; " +
		"correct server_name, or remove it and list the certificate in client_allowed_sans",
	causeClientUsage: "the certificate of OWNER lacks the extended key usage clientAuth; reissue it with serverAuth and clientAuth",
	causeServerUsage: "the certificate of OWNER lacks the extended key usage serverAuth; reissue it with serverAuth and clientAuth",
	causeWantsKey:    "OWNER uses --cluster.tls-config, but VERIFIER uses a cluster key or none; configure all nodes alike",
	causeHasKey:      "OWNER uses a cluster key or none, but VERIFIER uses --cluster.tls-config; configure all nodes alike",
}

func (c cause) explain(owner, verifier string) string {
	return strings.NewReplacer("OWNER", owner, "VERIFIER", verifier).Replace(explanations[c])
}

// causeOf returns why this node rejected the peer's certificate. usageCause applies if the
// certificate lacks the key usage for the peer's role in the handshake.
func (c tlsConfigs) causeOf(err error, usageCause cause) cause {
	failed, ok := errors.AsType[*tls.CertificateVerificationError](err)
	if !ok {
		return causeUnknown
	}
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	switch derived := isDerived(failed.UnverifiedCertificates[0]); {
	case errors.Is(err, errNotAllowed):
		return causeNotAllowed
	case errors.As(err, new(x509.HostnameError)):
		return causeHostname
	case isInvalid && invalid.Reason == x509.Expired && time.Now().Before(invalid.Cert.NotBefore):
		return causeNotYetValid
	case isInvalid && invalid.Reason == x509.Expired:
		return causeExpired
	case isInvalid && invalid.Reason == x509.IncompatibleUsage:
		return usageCause
	case c.fromKey && !derived:
		return causeWantsKey
	case !c.fromKey && derived:
		return causeHasKey
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return causeAuthority
	}
	return causeUnknown
}

// TLS reports most rejections to the peer as "bad certificate". So that both logs name the cause,
// the verifier follows its alert with trailerPrefix and a cause, and then closes the connection.
// The trailer is not authenticated, so it only selects one of the fixed explanations.
const (
	trailerPrefix = "deucalion-rejected:"
	trailerSize   = len(trailerPrefix) + 1
)

// handshakeConn is the connection below TLS. It keeps the last bytes that were read, because
// crypto/tls reads ahead and may consume the trailer together with the alert.
type handshakeConn struct {
	net.Conn
	tail [trailerSize]byte
}

func (c *handshakeConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	last := p[max(0, n-trailerSize):n]
	copy(c.tail[copy(c.tail[:], c.tail[len(last):]):], last)
	return n, err
}

// readTrailer returns the cause that the peer sent after its alert. The deadline of the handshake
// applies.
func (c *handshakeConn) readTrailer() cause {
	_, _ = io.CopyN(io.Discard, c, int64(trailerSize)) // Peers that send no trailer just close.
	if code, ok := bytes.CutPrefix(c.tail[:], []byte(trailerPrefix)); ok && explanations[cause(code[0])] != "" {
		return cause(code[0])
	}
	return causeUnknown
}

// fail adds the cause to the error of a handshake. If this node rejected the peer's certificate, it
// also sends the cause to the peer. See causeOf for usageCause.
func (c *handshakeConn) fail(err error, configs tlsConfigs, usageCause cause) error {
	if why := configs.causeOf(err, usageCause); why != causeUnknown {
		_, _ = c.Write(append([]byte(trailerPrefix), byte(why))) // The peer may be gone.
		return fmt.Errorf("%s: %w", why.explain("the peer", "this node"), err)
	}
	if errors.As(err, new(tls.RecordHeaderError)) {
		return fmt.Errorf("the peer sent plain text instead of TLS; check that the cluster port and the HTTP port are not mixed up: %w", err)
	}
	if !isAlert(err) {
		return err
	}
	// crypto/tls exports no constants for the alerts that it receives.
	text := "the peer ended the TLS handshake"
	switch why, alert := c.readTrailer(), err.Error(); {
	case why != causeUnknown:
		text = why.explain("this node", "the peer")
	case strings.HasSuffix(alert, "no application protocol"):
		text = "the address is not a cluster port; check that it is not the HTTP port"
	case strings.HasSuffix(alert, "certificate required"):
		text = "this node sent no certificate; set cert_file and key_file in tls_client_config"
	case strings.Contains(alert, "certificate"):
		text = "the peer does not trust the key or certificate of this node; see the log of the peer"
	}
	return fmt.Errorf("%w: %s: %w", ErrRefused, text, err)
}

// isAlert reports whether err is a TLS alert that the peer sent.
func isAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}
