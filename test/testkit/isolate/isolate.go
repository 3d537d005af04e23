// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package isolate runs a test in a process of its own. A test that measures the growth of the heap
// needs that, because memory of earlier tests can become free during the measurement.
package isolate

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const isolatedEnv = "DEUCALION_ISOLATED_TEST"

// Run is like t.Run, but runs the subtest in a new process. That process also runs the code of t
// that surrounds the call, but no other subtest.
func Run(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) {
		if os.Getenv(isolatedEnv) == t.Name() {
			test(t)
			return
		}
		pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
		cmd := exec.CommandContext(t.Context(), os.Args[0],
			"-test.v", "-test.timeout=5m", "-test.run="+pattern, fmt.Sprint("-test.short=", testing.Short()))
		cmd.Env = append(os.Environ(), isolatedEnv+"="+t.Name())
		output, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", output)
		require.Contains(t, string(output), "--- PASS: "+t.Name()+" ")
	})
}
