// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// serverHandshake upgrades c to TLS, checks that the dialer wants this node, and returns the
// listener of the negotiated protocol.
func (tr *Transport) serverHandshake(c *conn) (*protocolListener, error) {
	if err := c.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, err
	}
	config := withTLSDefaults(tr.config.Credentials.current().server.Clone())
	for _, p := range protocols {
		config.NextProtos = append(config.NextProtos, string(p))
	}
	session := tls.Server(c.Conn, config)
	if err := session.Handshake(); err != nil {
		return nil, err
	}
	c.Conn = session
	listener := tr.listeners[Protocol(session.ConnectionState().NegotiatedProtocol)]
	if listener == nil {
		return nil, errors.New("client did not negotiate an ALPN protocol")
	}
	wantID, err := readString(c)
	if err != nil {
		return nil, err
	}
	var reason string
	if wantID != "" && wantID != tr.config.ID {
		reason = fmt.Sprintf("this is node %s, not %s", tr.config.ID, wantID)
	}
	if err := writeString(c, reason); err != nil {
		return nil, err
	}
	if reason != "" {
		return nil, errors.New(reason)
	}
	return listener, c.SetDeadline(time.Time{})
}

// clientHandshake is the dialer's counterpart of serverHandshake.
func clientHandshake(c *tls.Conn, id string) error {
	if err := c.Handshake(); err != nil {
		return explainTLSError(err)
	}
	if err := writeString(c, id); err != nil {
		return explainTLSError(err)
	}
	reason, err := readString(c)
	if err != nil {
		return explainTLSError(err)
	}
	if reason != "" {
		return fmt.Errorf("%w: %s", ErrRefused, reason)
	}
	return nil
}

// explainTLSError adds the likely cause to a TLS error.
func explainTLSError(err error) error {
	var unknown *tls.CertificateVerificationError // Returned with operator-provided certificates.
	var other x509.UnknownAuthorityError          // Returned with a cluster key.
	var alert tls.AlertError
	var remote *net.OpError
	switch {
	case errors.As(err, &unknown), errors.As(err, &other):
		return fmt.Errorf("the peer uses another key or certificate authority than this node: %w", err)
	case errors.As(err, &alert), errors.As(err, &remote) && remote.Op == "remote error":
		return fmt.Errorf("%w: the peer does not trust the key or certificate of this node: %w", ErrRefused, err)
	}
	return err
}

// writeString writes s, truncated to 255 bytes, with a one-byte length prefix.
func writeString(w io.Writer, s string) error {
	s = s[:min(len(s), 255)]
	_, err := w.Write(append([]byte{byte(len(s))}, s...))
	return err
}

func readString(r io.Reader) (string, error) {
	var b [256]byte
	if _, err := io.ReadFull(r, b[:1]); err != nil {
		return "", err
	}
	text := b[1 : 1+int(b[0])]
	_, err := io.ReadFull(r, text)
	return string(text), err
}
