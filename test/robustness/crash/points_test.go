// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package crash_test

import (
	"bytes"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/failpoint"
)

// points returns the failpoints listed in DEUCALION_CRASH_POINTS, or all of them if it is unset.
func points(t *testing.T) []failpoint.Name {
	t.Helper()
	if given := os.Getenv("DEUCALION_CRASH_POINTS"); given != "" {
		var out []failpoint.Name
		for name := range strings.SplitSeq(given, ",") {
			require.Contains(t, failpoint.All(), failpoint.Name(name), "DEUCALION_CRASH_POINTS")
			out = append(out, failpoint.Name(name))
		}
		return out
	}
	return failpoint.All()
}

// TestPoints checks that every failpoint is used in the code, because a node could never crash at
// an unused one.
func TestPoints(t *testing.T) {
	code := source(t)
	for _, n := range failpoint.All() {
		require.True(t, bytes.Contains(code, []byte("failpoint.Point(failpoint."+constant(t, n)+")")), "failpoint %s is not used", n)
	}
}

// constant returns the name of the Go constant that package failpoint declares for failpoint n.
func constant(t *testing.T, n failpoint.Name) string {
	t.Helper()
	names, err := os.ReadFile("../../../internal/failpoint/names.go")
	require.NoError(t, err)
	match := regexp.MustCompile(`(\w+) +Name = "` + regexp.QuoteMeta(string(n)) + `"`).FindSubmatch(names)
	require.NotNil(t, match, "no constant for failpoint %s", n)
	return string(match[1])
}

// source returns the concatenated source code of all packages that may contain failpoints.
func source(t *testing.T) []byte {
	t.Helper()
	var all []byte
	for _, dir := range []string{"storage", "fsm", "cluster"} {
		err := filepath.WalkDir(filepath.Join("../../..", dir), func(p string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(p, ".go") || strings.HasSuffix(p, "_test.go") {
				return err
			}
			text, err := os.ReadFile(p)
			all = append(all, text...)
			return err
		})
		require.NoError(t, err)
	}
	return all
}

// crashOnHit chooses how many times the failpoint must be hit before the node crashes. The number
// is lower for failpoints that are rarely reached.
func crashOnHit(rng *rand.Rand, n failpoint.Name) int {
	switch n {
	case failpoint.RestoreHalf, failpoint.CatchUpFetched, failpoint.CatchUpBeforeCommit:
		return 1 // Reached only once per start.
	case failpoint.LogAfterTruncate, failpoint.CompactionBeforeInstall:
		return 1 + rng.IntN(2)
	default:
		return 1 + rng.IntN(5)
	}
}

// needsWipe reports whether the node should reach the failpoint with an empty data directory, which
// makes it catch up from the leader's snapshot.
func needsWipe(n failpoint.Name, rng *rand.Rand) bool {
	switch n {
	case failpoint.CatchUpFetching, failpoint.CatchUpFetched, failpoint.CatchUpBeforeCommit:
		return true
	case failpoint.RestoreHalf:
		return rng.IntN(2) == 0
	}
	return false
}
