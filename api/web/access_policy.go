// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// Policy assigns roles to callers. It is immutable.
type Policy struct {
	users, certificates, proxies map[string]Roles
	anonymous                    Roles
	hash                         string
}

// rolesFile is the format of --web.roles.file. It can only grant roles, so a truncated file never
// allows more than the complete one.
type rolesFile struct {
	Users        map[string][]string `yaml:"users"`
	Certificates map[string][]string `yaml:"certificates"`
	Proxies      map[string][]string `yaml:"proxies"`
	Anonymous    []string            `yaml:"anonymous"`
}

// ParsePolicy parses a roles file. It rejects unknown or repeated keys, unknown roles, and a file
// that grants nothing.
func ParsePolicy(text []byte) (*Policy, error) { return textfile.ParseYAML(text, parsePolicy) }

// withoutGoTypes rewrites the errors of the YAML library in the terms of the file.
var withoutGoTypes = strings.NewReplacer(
	"yaml: unmarshal errors:\n  ", "",
	"cannot unmarshal !!str", "found",
	"cannot unmarshal !!seq", "found a list",
	"cannot unmarshal !!map", "found a mapping",
	" into string", " instead of a name",
	" into []string", " instead of a list of roles; put roles in brackets, such as [read]",
	" into map[string][]string", ` instead of entries such as "grafana: [read]"`,
	" into access.rolesFile", " instead of the keys users, certificates, proxies and anonymous",
	" in type access.rolesFile", "; the keys are users, certificates, proxies and anonymous",
)

func parsePolicy(text []byte) (*Policy, error) {
	file, err := textfile.DecodeYAML[rolesFile](text)
	if err != nil {
		return nil, errors.New(withoutGoTypes.Replace(err.Error()))
	}
	if file == nil {
		return nil, errors.New("the file is empty")
	}

	var (
		errs    []error
		granted Roles
	)
	// Nodes compare this hash, so it must not depend on the order or the format of the entries.
	hash := sha256.New()
	parse := func(entry string, names []string) (roles Roles) {
		for _, name := range names {
			role, err := parseRole(name)
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", entry, err))
			}
			roles |= role
		}
		granted |= roles
		fmt.Fprintln(hash, entry, slices.Sorted(slices.Values(roles.Names())))
		return roles
	}
	parseSection := func(section string, entries map[string][]string) map[string]Roles {
		out := map[string]Roles{}
		for _, name := range slices.Sorted(maps.Keys(entries)) {
			entry := fmt.Sprintf("%s: %q", section, name)
			if name == "" || entries[name] == nil {
				errs = append(errs, fmt.Errorf("%s: an entry needs a name and a list of roles, such as grafana: [read]", entry))
			}
			out[name] = parse(entry, entries[name])
		}
		return out
	}
	p := &Policy{
		users:        parseSection("users", file.Users),
		certificates: parseSection("certificates", file.Certificates),
		proxies:      parseSection("proxies", file.Proxies),
		anonymous:    parse("anonymous", file.Anonymous),
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	if granted == 0 {
		return nil, errors.New("the file grants no roles")
	}
	p.hash = fmt.Sprintf("%x", hash.Sum(nil)[:8])
	return p, nil
}

// Hash returns a value that is equal for policies with the same entries.
func (p *Policy) Hash() string { return p.hash }

// Users returns the sorted names of the users that the policy lists.
func (p *Policy) Users() []string { return slices.Sorted(maps.Keys(p.users)) }

// hasCertificates reports whether the policy lists any certificate.
func (p *Policy) hasCertificates() bool { return len(p.certificates)+len(p.proxies) > 0 }

// Roles returns the roles of c, and whether they come from an entry for c's own certificate. Every
// caller has the anonymous roles, because it could leave out its credentials.
func (p *Policy) Roles(c Caller) (roles Roles, byCertificate bool) {
	if c.Password == PasswordVerified {
		return p.anonymous | p.users[c.User], false
	}
	roles = p.anonymous
	for _, name := range c.certificateNames() {
		roles |= p.proxies[name]
		if own, listed := p.certificates[name]; listed && !c.Forwarded {
			roles, byCertificate = roles|own, true
		}
	}
	return roles, byCertificate
}
