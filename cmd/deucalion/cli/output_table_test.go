// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTableEscapesControlCharacters(t *testing.T) {
	var out strings.Builder
	table := NewTable(&out, "N", "NAME")
	table.Row(12, "'ü\"\t\n\x1b[2J\u202e")
	require.NoError(t, table.Flush())
	require.Equal(t, "N   NAME\n"+`12  'ü"\t\n\x1b[2J\u202e`+"\n", out.String())
}
