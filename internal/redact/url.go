// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package redact

import (
	"net/url"
	"regexp"
	"strings"
)

const (
	mask = "xxxxx" // As in url.URL.Redacted.
	// userChar matches the characters that net/url allows in a user name, and the JSON escape of &.
	userChar = `(?:[\w.~!$&'()*+,;=%@-]|\\u0026)`
)

// The patterns for whole texts start with a literal, which keeps the search in large responses fast.
var (
	password = regexp.MustCompile(`(://` + userChar + `*:)(?:` + userChar + `|:)+@`)
	// A user without a password is a token in these schemes, unlike in ssh or postgres.
	httpToken  = regexp.MustCompile(`(https?://)` + userChar + `+:?@`)
	socksToken = regexp.MustCompile(`(socks5h?://)` + userChar + `+:?@`)
	// withQuery leaves out final punctuation, which belongs to the surrounding text.
	withQuery = regexp.MustCompile(`://[^\s"\\?]*\?(?:[^\s"\\]|\\u00)*[^\s"\\':,)]`)
	// parameterLabel matches a target label in JSON that sets a query parameter.
	parameterLabel = regexp.MustCompile(`"__param_([^"\\]+)":"(?:[^"\\]|\\.)+"`)

	// secretName matches the names of query parameters that carry credentials. Other parameters stay
	// visible, because they tell targets and endpoints apart, as "module", "target" and "db" do.
	secretName = regexp.MustCompile(`(?i)^(p|k|code)$|(^|[_.-])(pw|pass|sig|sas|pat|hmac|session)$|` +
		`(key|pwd|jwt|auth|authorization|bearer|assertion|community|license)$|token|secret|passw|passphrase|credential|signature`)
)

// URLs redacts the passwords, tokens and secret query parameters of all URLs in text, which may be
// YAML or JSON.
func URLs[T ~string | ~[]byte](text T) T {
	s := string(text)
	if strings.Contains(s, "@") {
		for _, userInfo := range []*regexp.Regexp{password, httpToken, socksToken} {
			s = userInfo.ReplaceAllString(s, "${1}"+mask+"@")
		}
	}
	if strings.Contains(s, "?") {
		s = withQuery.ReplaceAllStringFunc(s, func(found string) string {
			const jsonAmpersand = `\u0026`
			base, query, _ := strings.Cut(found, "?")
			parts := strings.Split(query, jsonAmpersand)
			for i := range parts {
				parts[i] = Query(parts[i])
			}
			return base + "?" + strings.Join(parts, jsonAmpersand)
		})
	}
	return T(s)
}

// masked matches a URL with the mask in place of its password, token or a parameter.
var masked = regexp.MustCompile(`://[^\s"]*(?:` + mask + `@|[?&][^\s"=]*=` + mask + `)`)

// IsMasked reports whether text has a URL from which URLs has removed a secret.
func IsMasked(text string) bool { return masked.MatchString(text) }

// Query redacts the secret parameters in the raw query of a URL.
func Query(query string) string {
	pairs := strings.Split(query, "&")
	for i, pair := range pairs {
		if name, value, _ := strings.Cut(pair, "="); value != "" && (secretName.MatchString(name) || isSecretURL(value)) {
			pairs[i] = name + "=" + mask
		}
	}
	return strings.Join(pairs, "&")
}

// isSecretURL reports whether the value of a parameter, such as the target of a probe, is a URL
// with a password or a secret parameter.
func isSecretURL(value string) bool {
	value, _ = url.QueryUnescape(value)
	_, query, _ := strings.Cut(value, "?")
	for pair := range strings.SplitSeq(query, "&") {
		if name, _, ok := strings.Cut(pair, "="); ok && secretName.MatchString(name) {
			return true
		}
	}
	return password.MatchString(value) || httpToken.MatchString(value)
}

// Targets redacts the URLs and the secret __param_ labels in JSON that describes targets.
func Targets(text []byte) []byte {
	return parameterLabel.ReplaceAllFunc(URLs(text), func(label []byte) []byte {
		if name := parameterLabel.FindSubmatch(label)[1]; secretName.Match(name) {
			return []byte(`"__param_` + string(name) + `":"` + mask + `"`)
		}
		return label
	})
}
