// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package layout_test

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var declaresProtocol = regexp.MustCompile(`^attribute\.New(Key|Field)$`)

// A second declaration would be tied to the first only by its name, so a renamed JSON field would
// compile and then read as zero.
func TestProtocolIsDeclaredInOnePackage(t *testing.T) {
	for _, p := range packages(t) {
		if p.path() == "cluster/protocol" || strings.HasPrefix(p.path(), "test/") {
			continue
		}
		for _, name := range p.GoFiles {
			for _, u := range uses(t, filepath.Join(p.Dir, name), declaresProtocol) {
				t.Errorf("%s/%s: %s uses %s; declare it in cluster/protocol instead", p.path(), name, u.qualified(), u.name)
			}
		}
	}
}
