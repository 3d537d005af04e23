// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"context"
	"crypto/x509"
	"fmt"
	"net/http"
	"slices"

	"github.com/deucaliondb/deucalion/storage/querystats"
)

// Password is the result of checking the basic-auth credentials of a request.
type Password int

const (
	// PasswordUnused means that the server has no users, and the request has no password.
	PasswordUnused Password = iota
	// PasswordUnverifiable means that the request has a password, but the server has no users.
	PasswordUnverifiable
	// PasswordMissing means that the server has users, but the request has no password.
	PasswordMissing
	// PasswordWrong means that the user is unknown or the password does not match.
	PasswordWrong
	// PasswordVerified means that the password matches.
	PasswordVerified
)

// Caller describes the authenticated sender of a request. The zero value is an anonymous caller on
// a server without users.
type Caller struct {
	Password Password
	// User is set only if the password was verified.
	User string
	// Certificate is set only if the TLS handshake verified it against a client CA.
	Certificate *x509.Certificate
	// Forwarded reports whether a proxy has marked the request. The certificate is then the
	// proxy's.
	Forwarded bool
}

// certificateNames returns the subject alternative names and the common name of the certificate. It
// returns none if the request has a password, even an unverifiable one, because a user must never
// gain the roles of the load balancer that carries the request.
func (c Caller) certificateNames() []string {
	cert := c.Certificate
	if cert == nil || c.Password != PasswordUnused && c.Password != PasswordMissing {
		return nil
	}
	names := slices.Concat(cert.DNSNames, cert.EmailAddresses)
	for _, uri := range cert.URIs {
		names = append(names, uri.String())
	}
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	if name := cert.Subject.CommonName; name != "" && !slices.Contains(names, name) {
		names = append(names, name)
	}
	return names
}

// Name returns the verified user name or the first name of the caller's own certificate. It is empty
// for an anonymous caller.
func (c Caller) Name() string {
	names := c.certificateNames()
	if len(names) == 0 || c.Forwarded {
		return c.User
	}
	return names[0]
}

// String names the caller for errors and logs. It never includes an unverified user name, which
// might be a mistyped password.
func (c Caller) String() string {
	switch names := c.certificateNames(); {
	case c.Password == PasswordVerified:
		return "user " + c.User
	case c.Password == PasswordWrong:
		return "anonymous (wrong user or password)"
	case c.Password == PasswordUnverifiable:
		return "anonymous (password ignored, because --web.config.file has no basic_auth_users)"
	case len(names) == 0:
		return "anonymous"
	case c.Forwarded:
		return fmt.Sprintf("anonymous (behind the proxy with certificate %v)", names)
	default:
		return fmt.Sprintf("certificate %v", names)
	}
}

type callerKey struct{}

// WithCaller returns a context that carries c.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerFrom returns the caller that ctx carries, or the zero Caller.
func CallerFrom(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

// SenderOf returns the sender of r, as query statistics and log lines name it.
func SenderOf(r *http.Request) querystats.Caller {
	return querystats.NewCaller(r, CallerFrom(r.Context()).Name())
}
