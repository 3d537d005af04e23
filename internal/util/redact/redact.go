// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package redact hides secrets in a Prometheus configuration that Prometheus itself does not hide.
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

// password matches the password in a URL. It accepts the characters that net/url allows in user
// info, and the JSON escape of &.
var password = regexp.MustCompile(`(://(?:[\w.~!$&'()*+,;=%-]|\\u0026)*:)(?:[\w.~!$&'()*+,;=%@:-]|\\u0026)+@`)

// URLs redacts the passwords of all URLs in text, which may be YAML or JSON.
func URLs[T ~string | ~[]byte](text T) T {
	return T(password.ReplaceAll([]byte(text), []byte("${1}xxxxx@")))
}

// Config returns c as YAML with secrets redacted. Prometheus redacts only fields of its secret
// types, but service discovery URLs and the headers for remote write, remote read and tracing are
// plain strings.
func Config(c config.Config) string {
	c.RemoteWriteConfigs = modifyCopies(c.RemoteWriteConfigs, func(r *config.RemoteWriteConfig) { r.Headers = redactValues(r.Headers) })
	c.RemoteReadConfigs = modifyCopies(c.RemoteReadConfigs, func(r *config.RemoteReadConfig) { r.Headers = redactValues(r.Headers) })
	c.TracingConfig.Headers = redactValues(c.TracingConfig.Headers)
	return URLs(c.String())
}

// modifyCopies returns shallow copies of the elements, with change applied to each.
func modifyCopies[T any](all []*T, change func(*T)) []*T {
	out := make([]*T, len(all))
	for i, x := range all {
		y := *x
		change(&y)
		out[i] = &y
	}
	return out
}

func redactValues(headers map[string]string) map[string]string {
	headers = maps.Clone(headers)
	for name := range headers {
		headers[name] = "<secret>"
	}
	return headers
}

// Error redacts the passwords of URLs in the text of err, including URLs that failed to parse.
func Error(err error) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	var bad *url.Error
	if errors.As(err, &bad) && bad.Op == "parse" {
		// The parse error may also quote part of the password.
		if at := strings.LastIndex(bad.URL, "@"); at >= 0 {
			text = strings.ReplaceAll(text, bad.Error(), fmt.Sprintf(
				"the URL that ends in %q cannot be parsed: special characters in a password must be percent-encoded", bad.URL[at:]))
		}
	}
	if text = URLs(text); text == err.Error() {
		return err
	}
	return errors.New(text) // Do not wrap err, because callers might unwrap and print it.
}
