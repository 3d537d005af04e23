// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"net/url"
	"slices"
	"strings"

	"github.com/prometheus/common/config"
)

// UnexpectedRecipients returns the addresses in o that get a password, token or header from
// o.ConfigFile, although nothing shows that the file is meant for them. It is meant for the addresses
// in known, and for any server that has to present a certificate from the file's own CA.
//
// A file that cannot be used gives no result, because Connect reports it.
func UnexpectedRecipients(o ConnectOptions, known []*url.URL) (recipients []string) {
	if o.ConfigFile == "" {
		return nil
	}
	cfg := config.DefaultHTTPClientConfig
	if err := loadConfig(o.ConfigFile, &cfg); err != nil {
		return nil
	}
	var knownOrigins []string
	for _, u := range known {
		resolved, _ := withDefaults(*u, cfg)
		knownOrigins = append(knownOrigins, origin(&resolved))
	}
	hasOwnCA := cfg.TLSConfig.CA != "" || cfg.TLSConfig.CAFile != ""
	verifies := hasOwnCA && !cfg.TLSConfig.InsecureSkipVerify
	for _, u := range append([]*url.URL{o.URL}, o.Fallbacks...) {
		resolved, _ := withDefaults(*u, cfg)
		sendsLogin := hasLogin(cfg) && u.User == nil
		sendsSecret := sendsLogin || cfg.HTTPHeaders != nil
		isVerified := verifies && resolved.Scheme == "https"
		isExpected := isVerified || slices.Contains(knownOrigins, origin(&resolved))
		if sendsSecret && !isExpected {
			recipients = append(recipients, resolved.Scheme+"://"+resolved.Host)
		}
	}
	return recipients
}

// origin returns a text that is equal for the URLs of one server.
func origin(u *url.URL) string {
	return u.Scheme + " " + strings.ToLower(u.Hostname()) + " " + port(u)
}
