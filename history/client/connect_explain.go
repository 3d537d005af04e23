// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// Sentinel returns the sentinel error that a server has reported in err, or nil if there is none.
// The HTTP API has no distinct codes for these errors, so their texts must not change.
func Sentinel(err error) error {
	if err == nil {
		return nil
	}
	for _, sentinel := range []error{ErrAdminDisabled, durable.ErrDiskFull} {
		if strings.Contains(err.Error(), sentinel.Error()) {
			return sentinel
		}
	}
	return nil
}

// Explain adds the likely cause and its remedy to an error from a request to the server. It returns
// other errors unchanged.
func (s *Server) Explain(err error) error {
	var (
		status  *StatusError
		request *url.Error
		remedy  string
	)
	switch {
	case errors.As(err, new(*failoverError)): // It has a remedy for each node.
		return errors.New(withoutRequest(err))
	case errors.As(err, &status):
		remedy = s.statusRemedy(status)
	// A command may also call object storage, to which these remedies do not apply.
	case errors.As(err, &request) && strings.HasPrefix(request.URL, s.URL.Scheme+"://"+s.URL.Host):
		remedy = s.connectionRemedy(request)
	}
	if remedy == "" {
		return err
	}
	return fmt.Errorf("%w; %s", err, remedy)
}

func (s *Server) statusRemedy(e *StatusError) string {
	switch basic := s.cfg.BasicAuth; {
	case e.Code == http.StatusUnauthorized && basic != nil && basic.Username == "" && basic.UsernameFile == "":
		return "the user name is empty: set basic_auth.username in --http.config.file"
	case e.Code == http.StatusUnauthorized && basic != nil && basic.Password == "" && basic.PasswordFile == "":
		return "the password is empty: set basic_auth.password_file in --http.config.file"
	case e.Code == http.StatusUnauthorized && s.hasLogin():
		return "the server rejected the credentials: check the user name and password, or the token"
	case e.Code == http.StatusUnauthorized:
		return "the server requires credentials: set basic_auth in --http.config.file"
	case e.Code == http.StatusForbidden:
		return "use a user or client certificate that has the required role (--http.config.file), or grant the role on the server"
	// The next two texts are from net/http or a proxy, which send no other sign of the cause.
	case e.Code == http.StatusBadRequest && strings.Contains(e.Message, "HTTP request") && strings.Contains(e.Message, "HTTPS"):
		return "the server uses TLS: start --url with https://"
	case e.Code == http.StatusNotFound && strings.Contains(e.Message, "page not found"):
		return "check that --url is the address of a Deucalion node, including its --web.route-prefix, " +
			"and that the node is not older than this command"
	// A web page with any other status may be a proxy's explanation of a failure.
	case (e.Code == http.StatusOK || e.Code == http.StatusNotFound) && strings.HasPrefix(e.Message, "<"):
		return "check that --url is the address of a Deucalion node, including its --web.route-prefix"
	case errors.Is(Sentinel(e), ErrAdminDisabled):
		// The response is that of Prometheus, which does not name the flag.
		return "start the server with --web.enable-admin-api"
	}
	return ""
}

func (s *Server) connectionRemedy(err *url.Error) string {
	var (
		network *net.OpError
		nested  *url.Error
	)
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return ""
	case errors.As(err.Err, &nested):
		return "check the oauth2 section of --http.config.file, which has its own tls_config"
	case errors.As(err, &network) && network.Op == "proxyconnect":
		return "check proxy_url in --http.config.file, or the proxy environment variables"
	case errors.Is(err, http.ErrSchemeMismatch), errors.As(err, new(tls.RecordHeaderError)):
		return "the server does not use TLS: if it is a load balancer, give it a certificate, and if it is a node, its --web.config.file; " +
			"or start --url with http://, which sends passwords unencrypted"
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return "set tls_config.ca_file in --http.config.file to the CA that issued the server's certificate"
	case errors.As(err, new(x509.HostnameError)):
		return "use a name from the server's certificate in --url, or set tls_config.server_name in --http.config.file"
	case strings.HasSuffix(err.Error(), "tls: no application protocol"): // crypto/tls exports no such error.
		return "check that --url has the node's HTTP port, and not its cluster port"
	case s.defaulted && errors.Is(err, syscall.ECONNREFUSED):
		return `no address is set, and no node listens on the default one: set --url, or run "source operator/env" in the cluster directory`
	case s.portIsDefault && network != nil && network.Op == "dial" && !errors.As(err, new(*net.DNSError)):
		return "check that the node is running; --url means port " + defaultPort + " unless it has a port, or starts with http:// or https://"
	case errors.Is(err, syscall.ECONNREFUSED):
		return "check that the node is running, and that --url has its HTTP port"
	case s.responded.Load():
		return ""
	case s.certificateRequested.Load() && s.hasCertificate():
		return "the server rejected the client certificate: check that it has not expired, allows client authentication, " +
			"and was issued by a CA in the server's client_ca_file"
	case s.certificateRequested.Load():
		return "the server requires a client certificate: set tls_config.cert_file and key_file in --http.config.file"
	case s.URL.Scheme == "http" && (network == nil || network.Op != "dial") && s.cfg.OAuth2 == nil:
		// A TLS server may close the connection before its error response can be read.
		return "if the server uses TLS, start --url with https://"
	}
	return ""
}
