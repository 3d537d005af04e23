// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package redact

import (
	"regexp"
	"slices"
)

var (
	// secretSections hold headers, whose names do not tell whether they carry credentials.
	secretSections = []string{"headers", "proxy_connect_header"}
	// locationKey matches the settings that say where a secret is or how it is used.
	locationKey = regexp.MustCompile(`_(file|path|ref|url|id|name)$`)
)

// IsSecret reports whether key, in the section parent of a configuration file, may hold a secret.
func IsSecret(parent, key string) bool {
	if (setting{parent: parent, key: key}).placeholder() != "" || slices.Contains(secretSections, parent) {
		return true
	}
	isHeaderValue := key == "values" && parent != "filters"
	return isHeaderValue || secretName.MatchString(key) && !locationKey.MatchString(key)
}
