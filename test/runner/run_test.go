// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func source(code string) string { return "package a\nimport \"testing\"\n" + code + "\n" }

func namesOf(tests []test) (names []string) {
	for _, t := range tests {
		names = append(names, t.name)
	}
	return names
}

// newRepository enters a new module with the given files, and returns its tests.
func newRepository(t *testing.T, files map[string]string) []test {
	t.Chdir(t.TempDir())
	require.NoError(t, os.MkdirAll(logDir, 0o755))
	files["go.mod"], files[".gitignore"] = "module example.com/m\n", "/bin/\n"
	return edit(t, files)
}

func edit(t *testing.T, files map[string]string) []test {
	for name, text := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
		require.NoError(t, os.WriteFile(name, []byte(text), 0o644))
	}
	tests, err := findTests(".")
	require.NoError(t, err)
	return tests
}

func commitAll(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip(err)
	}
	// A git hook that runs the tests sets these to the real repository.
	for _, name := range []string{"GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"} {
		t.Setenv(name, "")
		require.NoError(t, os.Unsetenv(name))
	}
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	for _, args := range []string{"init", "add .", "-c user.name=test -c user.email=test@example.com commit -m test"} {
		_, err := git(t.Context(), strings.Fields(args)...)
		require.NoError(t, err)
	}
}

func runJobs(t *testing.T, r *runner, run string, tests []test, jobs ...job) (string, error) {
	plan, err := selectTests([]group{{target: "test-x", jobs: jobs}}, options{run: run}, tests)
	if err != nil {
		return err.Error(), err
	}
	var out strings.Builder
	r.out, r.capacity = &out, core
	err = r.run(t.Context(), plan)
	return out.String(), err
}

func shell(name, script string) job {
	return job{name: name, command: []string{"sh", "-c", script}, load: core}
}

func TestVerdicts(t *testing.T) {
	tests := newRepository(t, map[string]string{
		"a/a_test.go": source(`
func TestPass(t *testing.T)  { t.Run("sub", func(*testing.T) {}) }
func TestFail(t *testing.T)  { t.Error("wrong sum") }
func TestPanic(t *testing.T) { go panic("in the background"); select {} }
func TestSkip(t *testing.T)  { t.Run("sub", func(t *testing.T) { t.Skip("needs root") }) }`),
		"idle/a_test.go":   source("func TestMain(*testing.M) {}\nfunc TestIdle(*testing.T) {}"),
		"broken/a_test.go": source("func TestBroken(*testing.T) { missing() }"),
	})
	for _, c := range []struct {
		packages, run, want string
		allowSkips, passes  bool
	}{
		{packages: "a", run: "TestPass/sub", want: "tests: 1", passes: true},
		{packages: "...", run: "TestPass", want: "tests: 1", passes: true},
		{packages: "a", run: "TestFail", want: "wrong sum"},
		{packages: "a", run: "TestPanic", want: "in the background"},
		{packages: "...", run: "TestSkip", want: "unlisted skips"},
		{packages: "a", run: "TestSkip", want: "needs root", allowSkips: true, passes: true},
		{packages: "a", run: "TestTypo", want: "matches no test"},
		{packages: "a", run: "TestPass/typo", want: "no subtest matches"},
		{packages: "a", run: "TestPass/sub|TestFail", want: "parentheses"},
		{packages: "idle", want: "TestIdle did not run"},
		{packages: "...", run: "TestBroken", want: "undefined: missing"},
	} {
		out, err := runJobs(t, &runner{allowSkips: c.allowSkips}, c.run, tests, job{name: "job", packages: c.packages})
		assert.Equal(t, c.passes, err == nil, "%+v: %v", c, err)
		assert.Contains(t, out, c.want, "%+v", c)
	}
}

func TestSkipsOfACommandFail(t *testing.T) {
	newRepository(t, map[string]string{})
	j := shell("ui", "echo '# skipped 1'; echo '# todo 0'")
	j.mustPrint = ui.mustPrint
	out, err := runJobs(t, &runner{}, "", nil, j)
	require.Error(t, err)
	assert.Contains(t, out, `lacks the line "# skipped 0"`)
}

func TestFirstFailureEndsTheRun(t *testing.T) {
	newRepository(t, map[string]string{})
	_, err := runJobs(t, &runner{}, "", nil, shell("first", "false"), shell("second", "touch bin/second"))
	require.ErrorContains(t, err, "make test-x RUN=first")
	assert.NoFileExists(t, "bin/second")
}

func TestResume(t *testing.T) {
	newRepository(t, map[string]string{})
	commitAll(t)
	run := func(wantJobs string, passes bool) {
		t.Helper()
		edit(t, map[string]string{"bin/ran": ""})
		p, err := loadResults(t.Context(), "bin/passed")
		require.NoError(t, err)
		_, err = runJobs(t, &runner{resume: true, keepGoing: true, results: p}, "", nil,
			shell("a", "printf a >>bin/ran; test -e bin/repaired"), shell("b", "printf b >>bin/ran"))
		require.Equal(t, passes, err == nil)
		ran, err := os.ReadFile("bin/ran")
		require.NoError(t, err)
		require.Equal(t, wantJobs, string(ran))
	}
	run("ab", false)
	run("a", false)
	edit(t, map[string]string{"new.go": "package m"})
	run("ab", false)
	edit(t, map[string]string{"bin/repaired": ""})
	run("a", true)
	run("ab", true)
}

func TestJobsRunAfterTheirInputsChange(t *testing.T) {
	newRepository(t, map[string]string{"ui/page": "1", "api/route": "1"})
	commitAll(t)
	conditional := shell("ui", "printf u >>bin/ran; test ! -e bin/broken")
	conditional.inputs = "ui/"
	run := func(selective bool) (ran, out string) {
		edit(t, map[string]string{"bin/ran": ""})
		recorded, err := loadResults(t.Context(), "bin/passed")
		require.NoError(t, err)
		r := &runner{selective: selective, results: recorded}
		out, _ = runJobs(t, r, "", nil, shell("always", "printf a >>bin/ran"), conditional)
		text, err := os.ReadFile("bin/ran")
		require.NoError(t, err)
		return string(text), out
	}
	for _, step := range []struct {
		about, edit, remove string
		all                 bool
		want                string
	}{
		{about: "no earlier result", want: "au"},
		{about: "no change", want: "a"},
		{about: "another file", edit: "api/route", want: "a"},
		{about: "an input", edit: "ui/page", want: "au"},
		{about: "a new input", edit: "ui/new", want: "au"},
		{about: "a deleted input", remove: "ui/page", want: "au"},
		{about: "a shared input", edit: "go.sum", want: "au"},
		{about: "all jobs", edit: "bin/broken", all: true, want: "au"},
		{about: "after a failure", remove: "bin/broken", want: "au"},
		{about: "after a success", want: "a"},
	} {
		if step.edit != "" {
			edit(t, map[string]string{step.edit: step.about})
		}
		require.NoError(t, os.RemoveAll(step.remove))
		ran, out := run(!step.all)
		require.Equal(t, step.want, ran, step.about)
		require.Equal(t, step.want == "a", strings.Contains(out, "omit  ui"), step.about)
	}
}

func TestStressRepeatsChangedTests(t *testing.T) {
	const before = `
func TestEdited(*testing.T) { _ = 1 }
func TestCommented(*testing.T) {
	_ = 0
}
func TestIndirect(*testing.T) { outer() }
func outer() { inner() }
var calls int`
	newRepository(t, map[string]string{"a/a_test.go": source(before), "a/b_test.go": "package a\nfunc inner() {}"})
	commitAll(t)
	tests := edit(t, map[string]string{
		"a/a_test.go": source(strings.NewReplacer("_ = 1", "_ = 2", "_ = 0", "// Why.\n\n_ = 0").Replace(before)),
		"a/b_test.go": "package a\nfunc inner() { _ = 1 }",
		"a/c_test.go": source(`func TestFlaky(t *testing.T) { if calls++; calls == 20 { t.Fail() } }`),
	})
	plan, err := stress(t.Context(), options{base: "HEAD", count: 20}, tests)
	require.NoError(t, err)
	jobs := jobsOf(plan)
	require.Len(t, jobs, 1)
	assert.Equal(t, []string{"TestEdited", "TestIndirect", "TestFlaky"}, namesOf(jobs[0].tests))
	r := &runner{out: t.Output(), capacity: core}
	require.ErrorContains(t, r.run(t.Context(), plan), "make stress RUN='^(TestFlaky)$'")
}
