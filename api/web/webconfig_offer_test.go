// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/requirement"
)

func TestOffer(t *testing.T) {
	const (
		users     = "basic_auth_users: {a: " + decoyHash + "}\n"
		withTLS   = "tls_server_config:\n  cert_file: a\n  key_file: b\n"
		passwords = requirement.Passwords
		verified  = requirement.VerifiedCertificates
	)
	for text, want := range map[string]requirement.Offer{
		"":                              {},
		"basic_auth_users:":             {},
		"http_server_config: {}":        {},
		"{}":                            {Off: passwords | tlsFeatures},
		users:                           {On: passwords},
		users + "tls_server_config:":    {On: passwords},
		users + "tls_server_config: {}": {On: passwords, Off: tlsFeatures},

		withTLS:                          {On: requirement.TLS},
		withTLS + "basic_auth_users: {}": {On: requirement.TLS, Off: passwords},

		withTLS + "  client_auth_type: RequireAndVerifyClientCert": {On: tlsFeatures},
		withTLS + "  client_auth_type: VerifyClientCertIfGiven":    {On: requirement.TLS | verified, Off: requirement.MandatoryCertificates},
		withTLS + "  client_auth_type: NoClientCert":               {On: requirement.TLS, Off: certificateFeatures},
	} {
		path := filepath.Join(t.TempDir(), "web.yml")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		s := &Server{webConfig: &webConfigFile{path: path}, tls: strings.HasPrefix(text, withTLS)}
		s.Refresh()
		require.Equal(t, want, s.Offer(), text)

		s.tls = false
		require.Zero(t, s.Offer().On&tlsFeatures, "TLS needs a restart: %s", text)
	}
}
