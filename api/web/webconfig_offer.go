// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import "github.com/deucaliondb/deucalion/cluster/requirement"

const (
	certificateFeatures = requirement.VerifiedCertificates | requirement.MandatoryCertificates
	tlsFeatures         = requirement.TLS | certificateFeatures
)

// offerOf returns the protections that c turns on or off. document is its YAML. Only "{}" or a weaker
// client_auth_type turns one off, because a missing or blank key can be the result of a truncated or
// outdated file.
func offerOf(c *webConfig, document any) (o requirement.Offer) {
	keys, _ := document.(map[any]any)
	isOpen := isEmptyMap(document)
	switch {
	case len(c.Users) > 0:
		o.On |= requirement.Passwords
	case isOpen, isEmptyMap(keys["basic_auth_users"]):
		o.Off |= requirement.Passwords
	}
	if isOpen || isEmptyMap(keys["tls_server_config"]) {
		o.Off |= tlsFeatures
	}
	switch c.TLSConfig.ClientAuth {
	case "":
	case "RequireAndVerifyClientCert":
		o.On |= certificateFeatures
	case "VerifyClientCertIfGiven":
		o.On |= requirement.VerifiedCertificates
		o.Off |= requirement.MandatoryCertificates
	default:
		o.Off |= certificateFeatures
	}
	return o
}

func isEmptyMap(value any) bool {
	m, ok := value.(map[any]any)
	return ok && len(m) == 0
}

// Offer returns the protections of the web configuration, as of the last request or Refresh.
func (s *Server) Offer() requirement.Offer {
	if s.webConfig == nil {
		return requirement.Offer{}
	}
	o := s.webConfig.last.Load().offer
	// The start decides whether the server uses TLS, whatever the file says now.
	if s.tls {
		o.On |= requirement.TLS
		o.Off &^= requirement.TLS
	} else {
		o.On &^= tlsFeatures
	}
	return o
}

// Refresh rereads the web configuration file, which the server must have.
func (s *Server) Refresh() {
	_, _ = s.webConfig.read() // Each request fails with the same error, and logs it.
}
