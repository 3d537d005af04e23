// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package licenses

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// allowed lists the permissive licenses, and the MPL, whose copyleft covers only its own files.
var allowed = []string{
	"0BSD", "Apache-2.0", "BSD-2-Clause", "BSD-2-Clause-Views", "BSD-3-Clause", "BlueOak-1.0.0", "CC0-1.0",
	"ISC", "MIT", "MIT-0", "MPL-2.0", "UPL-1.0", "Unlicense", "Zlib",
}

// exceptable matches the open source licenses that an exception can admit. It omits the AGPL, whose
// terms also bind those who only run a server.
var exceptable = regexp.MustCompile(`^(L?GPL|EPL|CDDL)-\d\.\d(-only|-or-later)?$`)

// exception admits one version of a component, so that an upgrade needs a new review.
type exception struct {
	component string // Name and version, separated by a space.
	// license is the component's copyleft license, or the allowed license that a reader finds in a
	// text that is not recognized.
	license string
	reason  string
}

func (e exception) validate() error {
	if strings.TrimSpace(e.reason) == "" {
		return fmt.Errorf("the exception for %s has no reason", e.component)
	}
	if !slices.Contains(allowed, e.license) && !exceptable.MatchString(e.license) {
		return fmt.Errorf("the exception for %s is invalid: %s is never accepted", e.component, e.license)
	}
	return nil
}

// policy is the list of exceptions that apply in addition to the allowed licenses.
type policy []exception

// resolve returns c with an unknown license replaced by the one that an exception names.
func (p policy) resolve(c Component) Component {
	for _, e := range p {
		i := slices.Index(c.Licenses, unknown)
		if i >= 0 && e.component == c.String() && slices.Contains(allowed, e.license) {
			c.Licenses = slices.Clone(c.Licenses)
			c.Licenses[i] = e.license
			slices.Sort(c.Licenses)
			c.Licenses = slices.Compact(c.Licenses)
		}
	}
	return c
}

// check returns an error for each license of c that is not accepted.
func (p policy) check(c Component) error {
	accepted := func(id string) bool {
		return slices.Contains(allowed, id) || slices.ContainsFunc(p, func(e exception) bool {
			return e.component == c.String() && e.license == id && e.validate() == nil
		})
	}
	var errs []error
	for _, license := range p.resolve(c).Licenses {
		if !satisfies(license, accepted) {
			errs = append(errs, fmt.Errorf("%s: the license is %s", c, license))
		}
	}
	return errors.Join(errs...)
}

// validate returns an error for each exception that is invalid or applies to none of components.
func (p policy) validate(components []Component) error {
	var errs []error
	for _, e := range p {
		errs = append(errs, e.validate())
		if !slices.ContainsFunc(components, func(c Component) bool { return c.String() == e.component }) {
			errs = append(errs, fmt.Errorf("the exception for %s is unused: remove it", e.component))
		}
	}
	return errors.Join(errs...)
}

// satisfies reports whether the accepted licenses satisfy an SPDX expression. It rejects nested
// parentheses instead of parsing them.
func satisfies(expression string, accepted func(id string) bool) bool {
	expression = strings.TrimSuffix(strings.TrimPrefix(expression, "("), ")")
	if strings.ContainsAny(expression, "()") {
		return false
	}
	rejected := func(id string) bool { return !accepted(id) }
	for choice := range strings.SplitSeq(expression, " OR ") {
		if !slices.ContainsFunc(strings.Split(choice, " AND "), rejected) {
			return true
		}
	}
	return false
}
