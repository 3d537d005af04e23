// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func fileOfSamples(t *testing.T, text string) string {
	file := filepath.Join(t.TempDir(), "samples.prom")
	writeNodeFiles(t, map[string]string{file: text})
	return file
}

func TestDuplicateDoesNotWaiveTheDefaultRetention(t *testing.T) {
	url := "--url=" + launch(t, t.TempDir(), "--web.enable-admin-api").ready(t)
	var text strings.Builder
	newest := time.Now().Add(-12 * time.Hour)
	for age := range 60 {
		fmt.Fprintf(&text, "orders 1 %d\n", newest.Add(-time.Duration(age)*24*time.Hour).UnixMilli())
	}
	fmt.Fprintf(&text, "orders 2 %d\n", newest.UnixMilli())
	file := fileOfSamples(t, text.String())

	const loss = "the default retention of 15d, which drops 45 of the 60 samples"
	_, stderr, code := runCLI(t, "import", url, file)
	require.NotZero(t, code)
	require.Regexp(t, "(?s)--accept-gaps.*--accept-default-retention", stderr, "one run names both waivers")

	_, stderr, code = runCLI(t, "import", url, file, "--accept-gaps")
	require.NotZero(t, code)
	require.Contains(t, stderr, loss)
	require.Contains(t, stderr, "--accept-default-retention")

	_, stderr, code = runCLI(t, "import", url, file, "--accept-default-retention")
	require.NotZero(t, code)
	require.Contains(t, stderr, "--accept-gaps")

	stdout, stderr, code := runCLI(t, "import", url, file, "--accept-gaps", "--accept-default-retention")
	require.Zero(t, code, stderr)
	require.Contains(t, stdout, "of which 0 were already stored")
	require.Contains(t, stderr, loss)
}

func TestImportSummarizesItsBlocks(t *testing.T) {
	url := "--url=" + launch(t, t.TempDir(), "--web.enable-admin-api", "--storage.tsdb.retention.time=5d").ready(t)
	stdout, stderr, code := runCLI(t, "import", url, blocksAged(t, 30, 20, 10, 3, 2, 1))
	require.Zero(t, code, stderr)
	require.Contains(t, stderr, "(and 2 more)")
	blockID := regexp.MustCompile(`\b[0-9A-Z]{26}\b`)
	require.Len(t, blockID.FindAllString(stdout+stderr, -1), 1, stdout+stderr)
}

// Each file fits within the limit, but the newer one would evict the older one.
func TestImportDoesNotEvictStoredSamples(t *testing.T) {
	url := "--url=" + launch(t, t.TempDir(), "--web.enable-admin-api", "--storage.tsdb.retention.size=100KB").ready(t)
	rng := rand.New(rand.NewPCG(1, 1))
	incompressible := func(name string, days int) string {
		var text strings.Builder
		start := time.Now().AddDate(0, 0, -days).Truncate(2 * time.Hour).UnixMilli()
		for i := range int64(8000) {
			fmt.Fprintf(&text, "%s %v %d\n", name, rng.NormFloat64(), start+i)
		}
		return fileOfSamples(t, text.String())
	}
	mustRun(t, "import", url, incompressible("older", 3))
	newer := incompressible("newer", 1)

	_, stderr, code := runCLI(t, "import", url, newer, "--accept-gaps", "--accept-default-retention")
	require.NotZero(t, code)
	require.Contains(t, stderr, "the size limit drops about 8000 stored and 0 imported samples")
	require.Contains(t, stderr, "--accept-size-limit")
	require.Contains(t, mustRun(t, "query", url, "count_over_time(older[7d])"), "8000")

	stdout, stderr, code := runCLI(t, "import", url, newer, "--accept-size-limit")
	require.Zero(t, code, stderr)
	require.Contains(t, stdout, "8000 samples, of which 0 were already stored")
	require.Contains(t, stderr, "the size limit drops about 8000 stored")
}

func TestImportAndRestoreAskForTheRoleAdmin(t *testing.T) {
	roles := filepath.Join(t.TempDir(), "roles.yml")
	writeNodeFiles(t, map[string]string{roles: "anonymous: [read, write]"})
	url := "--url=" + launch(t, t.TempDir(), "--web.enable-admin-api", "--web.roles.file="+roles).ready(t)
	for _, args := range [][]string{{"import", blocksAged(t, 1)}, {"restore", "--from=" + t.TempDir()}} {
		_, stderr, code := runCLI(t, append(args, url)...)
		require.NotZero(t, code)
		require.Contains(t, stderr, "does not have the role admin")
	}
}
