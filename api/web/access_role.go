// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

// The code in access*.go decides which callers of the HTTP port may use which endpoints.
//
// The HTTP server authenticates each request and describes the result as a Caller. A Policy, parsed
// from the roles file, assigns roles to callers. The table in access_routes.go lists the roles that
// each route and gRPC method accepts. Package api enforces the result before it reads the request
// body.

import (
	"fmt"
	"slices"
	"strings"
)

// Roles is a set of roles.
type Roles uint

// To add a role, add a constant before Admin, its name to roleNames, and its routes to
// access_routes.go.
const (
	// Read allows queries, the web UI and the status endpoints.
	Read Roles = 1 << iota
	// Write allows remote write and OTLP.
	Write
	// Backup allows the calls of "deucalion backup", none of which changes anything.
	Backup
	// Rules allows reading and changing the rule groups of the rules API. Rules run queries and
	// record series, so it implies indirect access to all samples.
	Rules
	// Admin allows everything.
	Admin
)

// roleNames is indexed by the bit number of the role.
var roleNames = []string{"read", "write", "backup", "rules", "admin"}

func parseRole(name string) (Roles, error) {
	i := slices.Index(roleNames, name)
	if i < 0 {
		return 0, fmt.Errorf("unknown role %q; the roles are %s", name, strings.Join(roleNames, ", "))
	}
	return 1 << i, nil
}

// Allow reports whether r includes Admin or one of the accepted roles.
func (r Roles) Allow(accepted Roles) bool { return r&(accepted|Admin) != 0 }

// Names returns the names of the roles in r.
func (r Roles) Names() []string {
	var names []string
	for i, name := range roleNames {
		if r&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}
