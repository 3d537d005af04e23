// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package docs_test

import (
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestEveryProcedureHasTest checks that the tests in test/e2e/runbook follow exactly the table rows of
// the disaster recovery page and the sections of the membership page.
func TestEveryProcedureHasTest(t *testing.T) {
	files, err := fs.Glob(repository, "test/e2e/runbook/*_test.go")
	require.NoError(t, err)
	var source strings.Builder
	for _, name := range files {
		source.WriteString(read(t, name))
	}
	tableHeader := regexp.MustCompile(`(?m)^\|.*\n\|[-:| ]+$`)
	recovery := tableHeader.ReplaceAllString(read(t, "docs/how-to/recovery.md"), "")

	for call, documented := range map[string][]string{
		"recoveryRow":       captures(`(?m)^\| *(.+?) *\|`, recovery),
		"membershipSection": captures(`(?m)^##+ (.+)$`, read(t, "docs/how-to/nodes.md")),
	} {
		require.NotEmpty(t, documented, call)
		tested := captures(call+`\(t, "(.+?)"\)`, source.String())
		slices.Sort(tested)
		assert.ElementsMatch(t, documented, slices.Compact(tested),
			"each title on the page (A) needs a test in test/e2e/runbook that passes it to %s (B)", call)
	}
}
