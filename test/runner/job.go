// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/deucaliondb/deucalion/test/framework"
)

// A group is a list of jobs, which start in order.
type group struct {
	target string // The make target that runs it.
	about  string
	jobs   []job
}

// Values of job.load.
const (
	core  = 100
	alone = math.MaxInt32
)

// A job is one process: either a command, or Go tests.
type job struct {
	name string
	// load is the CPU time to reserve, in percent of a core. It should exceed the average in the
	// summary, because a test that gets too little misses its deadlines.
	load int

	// inputs lists prefixes of paths. If it is set, the gate runs the job only after a change of such a
	// file, of its packages or of sharedInputs. Nearly all code can affect a job with real nodes, so it
	// names the code that the job tests better than those that always run.
	inputs string

	command []string
	// mustPrint lists lines that the command's output must have.
	mustPrint []string

	// packages lists directories. One that ends in "..." includes those below it in its module, and
	// one that starts with "-" is excluded.
	packages string
	// only and except are regular expressions for the whole names of top-level tests.
	only, except string
	subtests     string // The part of a pattern for -run after the first slash.
	short        bool
	build        build
	parallel     int    // The flag -parallel. The default is 2.
	inMemory     bool   // Whether temporary files go to tmpfs.
	wrapper      string // A script that runs the test binary.

	programs []framework.Program
	setup    []string // Shell commands that build something else that the job needs.
	env      []string
	// seeded marks the jobs of "make explore". runs and duration replace the tests' defaults.
	seeded         bool
	runs, duration string

	// The remaining fields are set for each run.
	tests   []test
	seed    string
	count   int
	timeout time.Duration
}

// A build is a way to compile tests. Each shares its packages with a variant of the server.
type build struct {
	name, tags, ldflags string
	race                bool
}

var (
	unitBuild     = build{name: "unit", tags: framework.Tags}
	e2eBuild      = build{name: "e2e", tags: framework.Tags + ",e2e"}
	completeBuild = build{name: "complete", tags: "disable_grpc_modules"}
	raceBuild     = build{name: "race", tags: framework.Tags + ",faults", race: true}
	// Simulated time accesses a variable of the Go runtime.
	simulationBuild = build{name: "simulation", tags: framework.Tags + ",simulation", ldflags: "-checklinkname=0"}
)

// goCommand returns a subcommand of the go command, with the job's module and build flags.
func (j job) goCommand(subcommand string, args ...string) []string {
	b := cmp.Or(j.build, e2eBuild)
	command := []string{"go", "-C", j.tests[0].module, subcommand, "-tags=" + b.tags, "-ldflags=-w " + b.ldflags}
	if b.race {
		command = slices.Concat([]string{"env", "CGO_ENABLED=1"}, command, []string{"-race"})
	}
	if subcommand == "test" {
		command = append(command, "-vet=off") // "make lint" runs it once for all builds.
	}
	command = append(command, args...)
	for _, t := range j.tests {
		pkg := "./" + strings.TrimPrefix(t.dir+"/", t.module+"/")
		if !slices.Contains(command, pkg) {
			command = append(command, pkg)
		}
	}
	return command
}

// onePackage reports whether the job's test binary is linked in advance. The binaries of all unit
// tests would take gigabytes, so "go test" links those as it needs them.
func (j job) onePackage() bool { return !strings.ContainsAny(j.packages, ". ") }

func (j job) binary(root string) string {
	name := strings.ReplaceAll(j.packages, "/", "-") + ".test"
	return filepath.Join(root, "bin/test/suites", cmp.Or(j.build, e2eBuild).name, name)
}

// compileCommand returns the command that compiles the job's tests.
func (j job) compileCommand(root string) []string {
	if j.onePackage() {
		return j.goCommand("test", "-c", "-o", j.binary(root))
	}
	return j.goCommand("list", "-export", "-test", "-f", `{{""}}`)
}

// testCommand returns the command that runs the job's tests and prints their events as JSON, and
// its working directory.
func (j job) testCommand(root string, useCache bool) (command []string, dir string) {
	flags := []string{
		"-test.run=" + j.pattern(),
		"-test.skip=" + j.skipPattern(), // Even an empty one overrides GOFLAGS.
		fmt.Sprint("-test.short=", j.short),
		fmt.Sprint("-test.parallel=", cmp.Or(j.parallel, 2)),
		fmt.Sprint("-test.timeout=", j.timeout),
	}
	if !useCache {
		flags = append(flags, fmt.Sprint("-test.count=", max(j.count, 1)))
	}
	if !j.onePackage() {
		// Many unit tests wait, so more packages run at once than a small machine has cores.
		return j.goCommand("test", append(flags, "-json", "-p=4")...), root
	}
	command = []string{"go", "tool", "test2json", "-t", "-p", j.tests[0].pkg}
	if j.wrapper != "" {
		command = append(command, filepath.Join(root, j.wrapper))
	}
	return slices.Concat(command, []string{j.binary(root), "-test.v=test2json"}, flags), j.packages
}

// skipPattern returns the flag -skip.
func (j job) skipPattern() string {
	if j.except == "" {
		return ""
	}
	return "^(" + j.except + ")$"
}

// pattern returns the flag -run. It names no tests unless it must, because the flags are part of the
// key of each package's cached result.
func (j job) pattern() string {
	pattern := "."
	if j.only != "" {
		var names []string
		for _, t := range j.tests {
			names = append(names, t.name)
		}
		pattern = "^(" + strings.Join(names, "|") + ")$"
	}
	if j.subtests != "" {
		pattern += "/" + j.subtests
	}
	return pattern
}

// environment returns the job's variables. Those of the caller take precedence over job.env.
func (j job) environment() []string {
	var built []string
	for _, p := range j.programs {
		built = append(built, p.Name)
	}
	env := slices.Concat(j.env, os.Environ(), []string{framework.PrebuiltEnv + "=" + strings.Join(built, " ")})
	if j.inMemory && hasTmpfs() {
		env = append(env, "TMPDIR="+tmpfs)
	}
	for name, value := range map[string]string{"SEED": j.seed, "RUNS": j.runs, "DURATION": j.duration} {
		if value != "" {
			env = append(env, "DEUCALION_"+name+"="+value)
		}
	}
	return env
}

const tmpfs = "/dev/shm"

// hasTmpfs reports whether tmpfs is large enough and can run the test binaries. In a container,
// neither is the default.
func hasTmpfs() bool {
	const noExec = 8 // ST_NOEXEC
	var fs syscall.Statfs_t
	return syscall.Statfs(tmpfs, &fs) == nil && fs.Flags&noExec == 0 && uint64(fs.Bavail)*uint64(fs.Bsize) >= 4<<30
}
