// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"time"
)

// serverHandshake upgrades c to TLS, checks that the dialer wants this node, and returns the
// listener of the negotiated protocol.
func (tr *Transport) serverHandshake(c *conn) (*protocolListener, error) {
	if err := c.SetDeadline(time.Now().Add(tr.timeouts.handshake)); err != nil {
		return nil, err
	}
	configs := tr.config.Credentials.current()
	config := withTLSDefaults(configs.server.Clone())
	for _, p := range protocols {
		config.NextProtos = append(config.NextProtos, string(p))
	}
	raw := &handshakeConn{Conn: c.Conn}
	session := tls.Server(raw, config)
	if err := session.Handshake(); err != nil {
		return nil, raw.fail(err, configs, causeClientUsage)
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
		return err
	}
	// In TLS 1.3 the server checks the client's certificate after Handshake has returned. If it has
	// closed the connection already, the write fails, but its alert can still be read.
	writeErr := writeString(c, id)
	reason, err := readString(c)
	if writeErr != nil && !isAlert(err) {
		return writeErr
	}
	if err != nil {
		return err
	}
	if reason != "" {
		return fmt.Errorf("%w: %s", ErrRefused, reason)
	}
	return nil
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
