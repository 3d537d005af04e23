// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package redact hides the secrets of a Prometheus configuration that Prometheus itself shows.
package redact

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"strings"

	"github.com/prometheus/prometheus/config"
)

// password finds the password of a URL: the characters are those that net/url takes, and & as JSON writes it.
var password = regexp.MustCompile(`(://(?:[\w.~!$&'()*+,;=%-]|\\u0026)*:)(?:[\w.~!$&'()*+,;=%@:-]|\\u0026)+@`)

// URLs hides the passwords of the URLs in a text, which may be YAML or JSON.
func URLs[T ~string | ~[]byte](text T) T {
	return T(password.ReplaceAll([]byte(text), []byte("${1}xxxxx@")))
}

// Config is c as YAML. Prometheus hides what is of a type for secrets. URLs of service discovery are plain strings, and so
// are the headers that remote stores and traces are sent with.
func Config(c config.Config) string {
	c.RemoteWriteConfigs = each(c.RemoteWriteConfigs, func(r *config.RemoteWriteConfig) { r.Headers = values(r.Headers) })
	c.RemoteReadConfigs = each(c.RemoteReadConfigs, func(r *config.RemoteReadConfig) { r.Headers = values(r.Headers) })
	c.TracingConfig.Headers = values(c.TracingConfig.Headers)
	return URLs(c.String())
}

// each changes copies of all elements.
func each[T any](all []*T, change func(*T)) []*T {
	out := make([]*T, len(all))
	for i, x := range all {
		y := *x
		change(&y)
		out[i] = &y
	}
	return out
}

func values(headers map[string]string) map[string]string {
	headers = maps.Clone(headers)
	for name := range headers {
		headers[name] = "<secret>"
	}
	return headers
}

// Error hides the passwords of the URLs that err quotes, also of those that cannot be parsed.
func Error(err error) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	var bad *url.Error
	if errors.As(err, &bad) && bad.Op == "parse" {
		if at := strings.LastIndex(bad.URL, "@"); at >= 0 { // the reason may quote a part of the password, too
			text = strings.ReplaceAll(text, bad.Error(), fmt.Sprintf(
				"the URL that ends in %q cannot be parsed: special characters of a password must be percent-encoded", bad.URL[at:]))
		}
	}
	if text = URLs(text); text == err.Error() {
		return err
	}
	return errors.New(text) // without err, which others might print
}
