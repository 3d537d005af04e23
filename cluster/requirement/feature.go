// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package requirement

import (
	"fmt"
	"slices"
	"strings"
)

// Set is a set of features.
type Set uint32

// The features. Their values are not stored.
const (
	RemoteWrite Set = 1 << iota
	OTLP
	Passwords
	TLS
	// VerifiedCertificates means that a client's certificate identifies it, if it sends one.
	VerifiedCertificates
	// MandatoryCertificates means that a client must send such a certificate.
	MandatoryCertificates
	Roles

	// Receivers holds the features without which a node drops samples.
	Receivers = RemoteWrite | OTLP
	// Protections holds the features without which a node exposes data.
	Protections = Passwords | TLS | VerifiedCertificates | MandatoryCertificates | Roles
)

type feature struct {
	set Set
	// id is stored and sent to other nodes, so it must not change.
	id   string
	name string
	// on and off are the settings that turn the feature on, and off on purpose.
	on, off string
}

var features = []feature{
	{RemoteWrite, "remote_write", "the remote-write receiver", "--web.enable-remote-write-receiver", "--no-web.enable-remote-write-receiver"},
	{OTLP, "otlp", "the OTLP receiver", "--web.enable-otlp-receiver", "--no-web.enable-otlp-receiver"},
	{Passwords, "passwords", "passwords", "basic_auth_users in --web.config.file", `"basic_auth_users: {}" in --web.config.file`},
	{TLS, "tls", "TLS", "tls_server_config in --web.config.file", `"tls_server_config: {}" in --web.config.file`},
	{
		VerifiedCertificates, "verified_certificates", "the verification of client certificates",
		"client_auth_type in --web.config.file", `"client_auth_type: NoClientCert" in --web.config.file`,
	},
	{
		MandatoryCertificates, "mandatory_certificates", "mandatory client certificates",
		"client_auth_type in --web.config.file", `"client_auth_type: NoClientCert" in --web.config.file`,
	},
	{Roles, "roles", "roles", "--web.roles.file", "--no-web.roles"},
}

// Offer is how a node is configured. A feature that is in neither set is unspecified.
type Offer struct {
	On Set
	// Off holds the features that the operator has turned off explicitly.
	Off Set
}

func (o Offer) unspecified() Set { return (Receivers | Protections) &^ (o.On | o.Off) }

// texts returns the distinct results of text for the features in s.
func (s Set) texts(text func(feature) string) (texts []string) {
	for _, f := range features {
		if s&f.set != 0 {
			texts = append(texts, text(f))
		}
	}
	return slices.Compact(texts)
}

func (s Set) ids() []string { return s.texts(func(f feature) string { return f.id }) }

// parseIDs ignores the features of later releases.
func parseIDs(ids []string) (s Set) {
	for _, f := range features {
		if slices.Contains(ids, f.id) {
			s |= f.set
		}
	}
	return s
}

// explain returns the cause, a semicolon and the remedy for a node that lacks s.
func (s Set) explain() string {
	if s&TLS != 0 { // The remedies for TLS cover the certificates.
		s &^= VerifiedCertificates | MandatoryCertificates
	}
	list := func(text func(feature) string) string { return strings.Join(s.texts(text), " and ") }
	names := list(func(f feature) string { return f.name })
	on := list(func(f feature) string { return f.on })
	off := list(func(f feature) string { return f.off })
	return fmt.Sprintf("this node lacks %s, which the cluster has run with; restore %s, or set %s to do without on purpose", names, on, off)
}
