// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/prometheus/exporter-toolkit/web"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/cluster/requirement"
	"github.com/deucaliondb/deucalion/internal/textfile"
)

// webConfigFile is the exporter toolkit's file for TLS and basic authentication. As in Prometheus,
// it is reread for each connection and request, so certificates and passwords can change at runtime.
// Enabling or disabling TLS, HTTP/2 or the rate limit requires a restart.
//
// This package applies the file itself instead of calling web.Serve, because the toolkit's handler
// does not report whether it has verified a password. Reading the file a second time to find out
// would trust an unverified user if the file changed in between. TestAllWebConfigKeysAreApplied
// fails when the toolkit gains a setting.
type webConfigFile struct {
	path string
	last atomic.Pointer[webConfig]
}

// webConfig is one version of the file. It is immutable.
type webConfig struct {
	web.Config
	text  []byte
	offer requirement.Offer
}

var errBlank = errors.New(`the file is empty, but had users or TLS before; restore it, or write "{}" to turn both off`)

// openWebConfig validates the file and its certificates.
func openWebConfig(path string) (*webConfigFile, error) {
	f := &webConfigFile{path: path}
	err := f.validate()
	if err == nil {
		_, err = f.read()
	}
	if err != nil {
		return nil, fmt.Errorf("web configuration file %s: %w", path, err)
	}
	return f, nil
}

// CheckWebConfig returns the error that Listen would return for the file at path.
func CheckWebConfig(path string) error {
	_, err := openWebConfig(path)
	return err
}

// validate is web.Validate with safe errors, and with the remedy for common mistakes. It matches
// texts, because the libraries lack sentinels for most.
func (f *webConfigFile) validate() error {
	err := web.Validate(f.path)
	switch {
	case err == nil:
		return nil
	case strings.HasPrefix(err.Error(), "crypto/bcrypt"):
		err = fmt.Errorf("%w; each value in basic_auth_users must be a bcrypt hash, as from: htpasswd -nBC 10 USER", err)
	case strings.Contains(err.Error(), "failed to find any PEM data"):
		err = fmt.Errorf("%w; check that cert_file and key_file are PEM files without a byte order mark", err)
	}
	text, _ := os.ReadFile(f.path) // err reports an unreadable file.
	return textfile.ExplainYAML(text, err)
}

// read returns the current contents of the file. It parses them only if they have changed.
func (f *webConfigFile) read() (*webConfig, error) {
	text, err := os.ReadFile(f.path)
	if err != nil {
		return nil, err
	}
	last := f.last.Load()
	if last != nil && bytes.Equal(last.text, text) {
		return last, nil
	}
	c := &webConfig{text: text, Config: web.Config{
		TLSConfig:  web.TLSConfig{MinVersion: tls.VersionTLS12, MaxVersion: tls.VersionTLS13},
		HTTPConfig: web.HTTPConfig{HTTP2: true},
	}}
	if err := yaml.UnmarshalStrict(text, &c.Config); err != nil {
		return nil, textfile.ExplainYAML(text, err)
	}
	var document any
	// Unlike "{}", a file that has at most comments can be the result of a failed copy.
	isBlank := yaml.Unmarshal(text, &document) == nil && document == nil
	wasSecure := last != nil && (len(last.Users) > 0 || last.TLSConfig.IsEnabled())
	if isBlank && wasSecure {
		return nil, errBlank
	}
	c.offer = offerOf(c, document)
	// Only Validate knows the allowed headers. It is not run for other changes, because one
	// malformed password hash would then lock out all users.
	if last != nil && !maps.Equal(last.HTTPConfig.Header, c.HTTPConfig.Header) {
		if err := f.validate(); err != nil {
			return nil, err
		}
	}
	c.TLSConfig.SetDirectory(filepath.Dir(f.path))
	f.last.Store(c)
	return c, nil
}

// tlsConfig returns a configuration that loads the current certificates for each connection, and
// offers the given application protocols.
func (f *webConfigFile) tlsConfig(protocols []string) *tls.Config {
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		c, err := f.read()
		if err != nil {
			return nil, err
		}
		config, err := web.ConfigToTLSConfig(&c.TLSConfig)
		if err != nil {
			return nil, err
		}
		config.NextProtos = protocols
		return config, nil
	}}
}

// UnusableEntries describes the entries of policy that no caller can match, given the web
// configuration file at path, which may be "".
func UnusableEntries(path string, policy *Policy) (problems []string) {
	c := &webConfig{}
	if path != "" {
		var err error
		if c, err = (&webConfigFile{path: path}).read(); err != nil {
			return nil // The HTTP server reports the error.
		}
	}
	for _, user := range policy.Users() {
		if _, ok := c.Users[user]; !ok {
			problems = append(problems, fmt.Sprintf("user %q is not in basic_auth_users of --web.config.file", user))
		}
	}
	mode := c.TLSConfig.ClientAuth
	if policy.hasCertificates() && mode != "VerifyClientCertIfGiven" && mode != "RequireAndVerifyClientCert" {
		problems = append(problems, "client certificates are not verified; in --web.config.file, set client_ca_file, "+
			"and set client_auth_type to VerifyClientCertIfGiven or RequireAndVerifyClientCert")
	}
	return problems
}
