// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"

	"github.com/prometheus/common/config"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// swallowedSecret matches a secret that YAML takes for a tag, an anchor or a comment. The file is
// valid then, but the secret is empty.
var swallowedSecret = regexp.MustCompile(`(?m)^[^#\n]*\b(password|credentials|bearer_token|client_secret): +[!&#][^\s!]\S* *$`)

// parseConfig is like config.LoadHTTPConfig, but its errors never quote a secret. An empty file
// leaves cfg unchanged.
func parseConfig(file []byte, cfg *config.HTTPClientConfig) error {
	text, err := textfile.DecodePlain(file)
	if err != nil {
		return err
	}
	parsed, err := textfile.ParseYAML([]byte(text), decodeConfig)
	if err != nil {
		return err
	}
	secret := swallowedSecret.FindStringSubmatch(text)
	if secret != nil {
		return fmt.Errorf("%s starts with a character that is special in YAML; put the value in single quotes", secret[1])
	}
	if parsed != nil {
		*cfg = *parsed
	}
	return checkURLs(cfg)
}

func decodeConfig(text []byte) (*config.HTTPClientConfig, error) {
	cfg, err := textfile.DecodeYAML[config.HTTPClientConfig](text)
	if errors.As(err, new(*url.Error)) {
		return nil, malformedURL("proxy_url")
	}
	return cfg, err
}

// checkURLs rejects URLs in which a piece of a password would be taken for the host.
func checkURLs(cfg *config.HTTPClientConfig) error {
	urls := [][2]string{{"proxy_url", proxyURL(cfg.ProxyConfig)}}
	o := cfg.OAuth2
	if o != nil {
		urls = append(urls, [2]string{"oauth2.proxy_url", proxyURL(o.ProxyConfig)}, [2]string{"oauth2.token_url", o.TokenURL})
	}
	for _, u := range urls {
		if u[1] == "" {
			continue
		}
		prefix := schemePrefix.FindString(u[1])
		if _, err := parseAuthority(u[1][len(prefix):]); err != nil || prefix == "" {
			return malformedURL(u[0])
		}
	}
	return nil
}

func proxyURL(c config.ProxyConfig) string {
	if c.ProxyURL.URL == nil {
		return ""
	}
	return c.ProxyURL.String()
}

func malformedURL(key string) error {
	return fmt.Errorf("%s is malformed; it needs a scheme and a host, and special characters in a password must be percent-encoded", key)
}
