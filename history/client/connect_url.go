// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strconv"
	"strings"
)

var (
	schemePrefix = regexp.MustCompile(`^[a-zA-Z][a-zA-Z0-9+.-]*://`)
	brokenScheme = regexp.MustCompile(`(?i)^https?(:|//|;)`)
	hostName     = regexp.MustCompile(`^[\pL\pN_][\pL\pN_.-]*$`)
	// joinedLogin matches an address with credentials that is followed by another address.
	joinedLogin = regexp.MustCompile(`@[^@/]*,[^@]*(:.*@|$)`)

	errSyntax = errors.New("expected [http[s]://]HOST[:PORT][/PREFIX], such as localhost:9090 or https://[::1]:9090; " +
		"the value is not shown because it may contain a password")
	errUserInfo = errors.New("the URL is malformed, probably because of a special character in the password; " +
		"put the password in --http.config.file, or percent-encode it (@ is %40, / is %2F, # is %23, ? is %3F, % is %25)")
)

// ParseURLs parses a list of addresses that are separated by commas.
func ParseURLs(text string) (urls []*url.URL, _ error) {
	addresses := splitAddresses(text)
	for i, address := range addresses {
		u, err := ParseURL(address)
		if joinedLogin.MatchString(address) {
			return nil, errors.New("in a list with credentials, start each address with http:// or https://; in a password, write a comma as %2C")
		}
		if err != nil && len(addresses) > 1 {
			err = fmt.Errorf("address %d: %w", i+1, err)
		}
		if err != nil {
			return nil, err
		}
		urls = append(urls, u)
	}
	return urls, nil
}

// splitAddresses splits text at the commas that cannot be part of a password or a route prefix.
func splitAddresses(text string) []string {
	parts := strings.Split(text, ",")
	addresses := []string{parts[0]}
	for _, part := range parts[1:] {
		last := &addresses[len(addresses)-1]
		_, prefix, _ := strings.Cut(strings.Replace(*last, "://", "", 1), "/")
		inPrefix := prefix != "" && !strings.ContainsAny(part, ":/")
		inPassword := strings.Contains(text, "@") && !schemePrefix.MatchString(strings.TrimSpace(part))
		if inPrefix || inPassword {
			*last += "," + part
		} else {
			addresses = append(addresses, part)
		}
	}
	return addresses
}

// ParseURL parses the address of a server. The scheme is optional, and stays empty if it is
// omitted. The errors contain no part of text, unlike those of url.Parse.
func ParseURL(text string) (*url.URL, error) {
	text = strings.TrimSpace(text)
	prefix := schemePrefix.FindString(text)
	scheme, rest := strings.ToLower(strings.TrimSuffix(prefix, "://")), text[len(prefix):]
	switch {
	case text == "":
		return nil, errors.New("the URL is empty")
	case scheme != "" && scheme != "http" && scheme != "https", scheme == "" && brokenScheme.MatchString(text):
		return nil, errors.New("the URL must start with http:// or https://, or have no scheme")
	}
	u, err := parseAuthority(rest)
	if err != nil {
		return nil, err
	}
	u.Scheme = scheme
	return u, nil
}

// parseAuthority parses the part of a URL that follows "://".
func parseAuthority(text string) (*url.URL, error) {
	// The host ends at the first of these characters. If an @ follows, the character is part of a
	// password, and url.Parse would take the user name or a piece of the password for the host.
	if end := strings.IndexAny(text, "/?#"); end >= 0 && strings.Contains(text[end:], "@") {
		return nil, errUserInfo
	}
	u, err := url.Parse("http://" + text)
	if err != nil && strings.Contains(text, "@") {
		return nil, errUserInfo
	}
	if err != nil || strings.Contains(text, "#") || u.Host == "" || strings.HasSuffix(u.Host, ":") {
		return nil, errSyntax
	}
	if n, err := strconv.ParseUint(port(u), 10, 16); err != nil || n == 0 {
		return nil, errors.New("the port must be between 1 and 65535")
	}
	if u.Hostname() == "" { // ":9090", as in a listen address.
		u.Host = net.JoinHostPort("localhost", u.Port())
	}
	onlyPort := strings.Trim(u.Host, "0123456789") == ""
	// url.Parse has validated addresses in brackets.
	if onlyPort || !strings.HasPrefix(u.Host, "[") && !hostName.MatchString(u.Hostname()) {
		return nil, errSyntax
	}
	return u, nil
}
