// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package docs_test

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
)

// TestManualPastesNoScripts keeps out the commands that change machines or data without any check.
func TestManualPastesNoScripts(t *testing.T) {
	script := regexp.MustCompile(`(?m)(^|[\s|"'])(tar|find|mv) \S.*|for \w+ in .*(NODES|node1).*`)
	for _, page := range pages(t) {
		for _, block := range captures("(?ms)^ *```(?:sh|console)\n(.*?)^ *```$", read(t, page)) {
			assert.Empty(t, script.FindString(block), "%s needs a deucalion command in place of this script", page)
		}
	}
}
