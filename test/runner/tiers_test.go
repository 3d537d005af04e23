// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func repositoryTests(t *testing.T) []test {
	t.Chdir("../..")
	tests, err := findTests(".")
	require.NoError(t, err)
	require.NotEmpty(t, tests)
	return tests
}

func TestEveryTestHasATier(t *testing.T) {
	for _, o := range orphans(slices.Concat(lint, groups), repositoryTests(t)) {
		t.Errorf("%s: no job runs %s unshortened; add it to test/runner/groups.go", o.file, o.name)
	}

	scriptTest := regexp.MustCompile(`\.(test|spec)\.[cm]?[jt]sx?$`)
	require.NoError(t, filepath.WalkDir(".", func(file string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && file != "." && ignored(file) {
			return filepath.SkipDir
		}
		if scriptTest.MatchString(file) {
			assert.Regexp(t, `^test/ui/.*\.test\.js$`, file, "no job runs this file")
		}
		return err
	}))
}

func TestNightlyHasAJobForEachGroup(t *testing.T) {
	workflow, err := os.ReadFile("../../.github/workflows/nightly.yml")
	require.NoError(t, err)
	var want, got []string
	for _, g := range slices.Concat(lint, groups) {
		want = append(want, g.target)
	}
	for _, match := range regexp.MustCompile(`(?m)^ +- ([\w-]+)$`).FindAllSubmatch(workflow, -1) {
		got = append(got, string(match[1]))
	}
	assert.ElementsMatch(t, slices.Compact(want), got, "update the matrix in nightly.yml")
}

// A renamed test or package must not silently leave its job.
func TestEveryPatternMatches(t *testing.T) {
	tests := repositoryTests(t)
	for _, j := range jobsOf(slices.Concat(gate, groups, exploration())) {
		assert.Positive(t, j.load, j.name)
		if j.command != nil {
			continue
		}
		assert.NotEmpty(t, j.selects(tests, "linux"), j.name)
		for name := range strings.SplitSeq(j.only+"|"+j.except, "|") {
			probe := job{packages: j.packages, build: j.build, only: name}
			assert.NotEmpty(t, probe.selects(tests, "linux"), "job %s names the test %s", j.name, name)
		}
		for pkg := range strings.FieldsSeq(j.packages) {
			probe := job{packages: strings.TrimPrefix(pkg, "-"), build: j.build}
			assert.NotEmpty(t, probe.selects(tests, "linux"), "job %s names the package %s", j.name, pkg)
		}
	}
	for _, s := range listedSkips {
		assert.True(t, slices.ContainsFunc(tests, func(t test) bool { return t.name == s.test }), "skips.go names %s", s.test)
	}
}

// A moved file must not silently stop being an input.
func TestEveryInputExists(t *testing.T) {
	t.Chdir("../..")
	for _, j := range jobsOf(gate) {
		for prefix := range strings.FieldsSeq(j.inputs + " " + sharedInputs) {
			files, err := filepath.Glob(prefix + "*")
			require.NoError(t, err)
			assert.NotEmpty(t, files, "job %s has the input %s", j.name, prefix)
		}
	}
}

// The gate must detect an injected bug with the change that injects it.
func TestInjectedBugsAreInputsOfTheirDetector(t *testing.T) {
	source, err := os.ReadFile("../robustness/mutation/bugs_test.go")
	require.NoError(t, err)
	// These are the jobs with inputs that run a detector, and how bugs_test.go names it.
	detectorsByJob := map[string]string{"partitions": "partitions,", "unit-cluster": `pkg: "cluster",`}
	jobs := jobsOf(gate)
	for name, detector := range detectorsByJob {
		j := jobs[slices.IndexFunc(jobs, func(j job) bool { return j.name == name })]
		checked := 0
		for _, bug := range strings.Split(string(source), "\n\t\tname: ")[1:] {
			patches, detectors, _ := strings.Cut(bug, "detectors:")
			if !strings.Contains(detectors, detector) {
				continue
			}
			for _, match := range regexp.MustCompile(`"([\w/]+\.go)"`).FindAllStringSubmatch(patches, -1) {
				assert.True(t, j.hasInput(match[1]), "job %s lacks the input %s", name, match[1])
				checked++
			}
		}
		require.Positive(t, checked, name)
	}
}

func TestOtherPackagesTestsAreNoInputs(t *testing.T) {
	j := job{packages: "test/e2e/admin", inputs: "storage/"}
	assert.True(t, j.hasInput("storage/store.go"))
	assert.True(t, j.hasInput("test/e2e/admin/delete_test.go"))
	assert.False(t, j.hasInput("storage/store_test.go"))
	assert.False(t, j.hasInput("test/runner/run_test.go"))
}

func TestOrphansAreFound(t *testing.T) {
	tests := newRepository(t, map[string]string{
		"a/a_test.go":      source("func TestCovered(*testing.T) {}\nfunc TestOnlyShort(*testing.T) {}"),
		"a/tagged_test.go": "//go:build unknown\n\n" + source("func TestTagged(*testing.T) {}"),
		"side/go.mod":      "module side\n",
		"side/a_test.go":   source("func FuzzSide(*testing.F) {}"),
	})
	plan := []group{{jobs: []job{{packages: "...", except: "TestOnlyShort"}, {packages: "a", short: true}}}}
	assert.Equal(t, []string{"TestOnlyShort", "TestTagged", "FuzzSide"}, namesOf(orphans(plan, tests)))
}
