// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"crypto/md5"
	"fmt"

	promconfig "github.com/prometheus/common/config"
	"go.yaml.in/yaml/v2"
)

// sectionHash returns the hash of a section, from which Prometheus derives the name of an unnamed
// endpoint. known holds the hashes of the preceding sections. sectionHash adds the new hash to it,
// and fails if the section is a duplicate.
func sectionHash(kind string, section any, url *promconfig.URL, known map[string]bool) (string, error) {
	b, err := yaml.Marshal(section)
	if err != nil {
		return "", err
	}
	hash := fmt.Sprintf("%x", md5.Sum(b))
	if known[hash] {
		return "", fmt.Errorf("duplicate remote %s configs are not allowed, found duplicate for URL: %s", kind, url.Redacted())
	}
	known[hash] = true
	return hash, nil
}

// moveCredentials moves the username and password from an endpoint's URL to its basic_auth
// settings, because Prometheus's client exposes the URL in logs, metrics and errors.
func moveCredentials(from **promconfig.URL, to *promconfig.HTTPClientConfig) {
	user := (*from).User
	if user == nil {
		return
	}
	password, _ := user.Password()
	to.BasicAuth = &promconfig.BasicAuth{Username: user.Username(), Password: promconfig.Secret(password)}
	to.Authorization = nil // Credentials in the URL take precedence.
	bare := *(*from).URL
	bare.User = nil
	*from = &promconfig.URL{URL: &bare}
}
