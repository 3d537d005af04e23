// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package framework

import (
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The patches depend on the source of Go's runtime, so a new version of Go can break them.
func TestProgramAgreesWithItsFastClock(t *testing.T) {
	const clock = FastClock(24)
	root, err := Root()
	require.NoError(t, err)
	bin := filepath.Join(t.TempDir(), "now")
	program := Program{pkg: "./test/framework/testdata/now", tags: Tags}.WithClock(clock)
	require.NoError(t, program.compile(t.Context(), root, bin))

	before := clock.Now()
	out, err := exec.CommandContext(t.Context(), bin).CombinedOutput()
	after := clock.Now()
	require.NoError(t, err, "%s", out)
	printed, err := time.Parse(time.RFC3339Nano, string(out))
	require.NoError(t, err)
	require.WithinRange(t, printed, before.Add(time.Second), after)
}
