// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package connect

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"regexp"
	"strings"

	"github.com/prometheus/common/config"
	"go.yaml.in/yaml/v2"
)

const quoteAdvice = "put values with special characters in single quotes"

var (
	// safeError matches the syntax errors of the YAML parser and the validation errors of the
	// Prometheus library, which are fixed texts. Other errors may quote a value.
	safeError = regexp.MustCompile(`^(yaml: (line \d+: )?[a-zA-Z0-9 %-]+('[^a-zA-Z0-9]'( or '.')?|<[a-z -]+>)?$|` +
		`at most one of |exactly one of |authorization |oauth2 |valid signature |if proxy_|if no_proxy |setting header )`)
	keyError  = regexp.MustCompile(`(?s)^(line \d+): field (.*) (not found|already set) in type \S+$`)
	typeError = regexp.MustCompile(`(?s)^(line \d+): cannot unmarshal (\S+) (?:.* )?into (\S+)$`)
	plainKey  = regexp.MustCompile(`^[a-zA-Z][\w.-]*$`)
	// swallowedSecret matches a secret that YAML takes for a tag, an anchor or a comment.
	swallowedSecret = regexp.MustCompile(`(?m)^[^#\n]*\b(password|credentials|bearer_token|client_secret): +[!&#][^\s!]\S* *$`)
)

// parseConfig is like config.LoadHTTPConfig, but its errors never quote a value.
func parseConfig(text string, cfg *config.HTTPClientConfig) error {
	d := yaml.NewDecoder(strings.NewReader(text))
	d.SetStrict(true)
	defaults := *cfg
	var parsed *config.HTTPClientConfig
	for {
		var document *config.HTTPClientConfig
		err := d.Decode(&document)
		if err == io.EOF {
			break
		}
		switch {
		case err != nil:
			return describeYAMLError(err, text)
		case document != nil && parsed != nil:
			return errors.New(`the file has several YAML documents; remove the "---" between them`)
		case document != nil:
			parsed = document
		}
	}
	if m := swallowedSecret.FindStringSubmatch(text); m != nil {
		return fmt.Errorf("%s starts with a character that is special in YAML; %s", m[1], quoteAdvice)
	}
	if parsed == nil {
		parsed = &defaults
	}
	*cfg = *parsed
	return checkURLs(cfg)
}

// checkURLs rejects URLs in which a piece of a password would be taken for the host.
func checkURLs(cfg *config.HTTPClientConfig) error {
	urls := [][2]string{{"proxy_url", proxyURL(cfg.ProxyConfig)}}
	if o := cfg.OAuth2; o != nil {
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

func describeYAMLError(err error, text string) error {
	var fields *yaml.TypeError
	message := err.Error()
	switch {
	case errors.As(err, new(*url.Error)):
		return malformedURL("proxy_url")
	case errors.As(err, &fields):
		var all []string
		for _, e := range fields.Errors {
			all = append(all, describeFieldError(e, text))
		}
		message = strings.Join(all, "; ")
	case strings.HasPrefix(message, "unknown TLS version"):
		message = "min_version and max_version must be TLS10, TLS11, TLS12 or TLS13"
	case !safeError.MatchString(message):
		message = "invalid YAML; " + quoteAdvice
	case strings.HasPrefix(message, "yaml: "):
		message = "invalid YAML: " + strings.TrimPrefix(message, "yaml: ") + "; indent with spaces, and " + quoteAdvice
	}
	if strings.Contains(text, "\u00a0") {
		message += "; the file contains non-breaking spaces, which YAML does not treat as spaces"
	}
	return errors.New(message)
}

func describeFieldError(message, text string) string {
	if m := keyError.FindStringSubmatch(message); m != nil {
		line, key := m[1], m[2]
		switch {
		case m[3] == "already set":
			return fmt.Sprintf("%s: duplicate key %q", line, key)
		// In {password:secret} and {password: sec,ret}, YAML takes a secret for a key.
		case plainKey.MatchString(key) && (strings.Contains(text, key+": ") || strings.Contains(text, key+":\n")):
			return fmt.Sprintf("%s: unknown or misplaced key %q", line, key)
		}
		return line + ": unknown key; put a space after each colon, and " + quoteAdvice
	}
	if m := typeError.FindStringSubmatch(message); m != nil {
		switch line, got, want := m[1], m[2], m[3]; {
		case want == "bool":
			return line + ": expected true or false"
		case strings.HasPrefix(want, "[]"):
			return line + ": expected a list"
		case got == "!!seq", got == "!!map":
			return line + ": a list or mapping is not allowed here; " + quoteAdvice
		default:
			return line + `: expected a mapping of the form "key: value"`
		}
	}
	line, _, _ := strings.Cut(message, ":")
	return line + ": duplicate or invalid key"
}
