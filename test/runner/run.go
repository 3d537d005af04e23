// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

const logDir = "bin/test/logs"

// A runner builds and runs groups, and reports their results.
type runner struct {
	capacity   int  // The total load of the jobs that may run at once.
	keepGoing  bool // Whether jobs still start after one has failed.
	allowSkips bool // Whether a skip that skips.go does not list is only reported.
	useCache   bool // Whether unit tests may use the results that "go test" has cached.
	resume     bool // Whether jobs that have passed with the same files are omitted.
	selective  bool // Whether jobs that have passed with the same job.inputs are omitted.
	results    *results

	root  string
	built []string // The build steps that are done.

	mu       sync.Mutex // Protects the fields below.
	out      io.Writer
	failures []string // The commands that repeat the failed jobs.
}

func (r *runner) run(ctx context.Context, plan []group) (err error) {
	if r.root, err = os.Getwd(); err != nil {
		return err
	}
	if set := suiteVariables(); len(set) > 0 {
		r.printf("The environment changes the tests: %s\n", strings.Join(set, " "))
	}
	for _, g := range plan {
		if r.stopped(ctx) {
			break
		}
		start := time.Now()
		r.printf("== make %s: %s\n", g.target, g.about)
		if err := r.runGroup(ctx, g); err != nil {
			r.printf("%v\n", err)
			r.fail("make " + g.target)
		}
		r.printf("== %s in all\n\n", time.Since(start).Round(time.Second))
	}
	switch {
	case ctx.Err() != nil:
		return errors.New("interrupted")
	case len(r.failures) > 0:
		return fmt.Errorf("repeat with\n  %s", strings.Join(r.failures, "\n  "))
	case r.resume:
		// Nothing is left to resume, so the next run starts over.
		for _, j := range jobsOf(plan) {
			err = errors.Join(err, r.results.record(j, false))
		}
	}
	return err
}

func (r *runner) runGroup(ctx context.Context, g group) error {
	var jobs []job
	for _, j := range g.jobs {
		switch {
		case r.resume && r.results.passed(j):
			r.printf("ok    %-22s passed earlier with the same files\n", j.name)
		case r.selective && j.inputs != "" && r.results.passed(j):
			r.printf("omit  %-22s has passed, and there is no change since in its tests or in: %s\n", j.name, j.inputs)
		default:
			jobs = append(jobs, j)
		}
	}
	if err := r.prepare(ctx, jobs); err != nil {
		return err
	}

	finished := make(chan int) // Receives the load of each job that ends.
	used := 0
	for _, j := range jobs {
		load := min(max(j.load, 1), r.capacity)
		for used+load > r.capacity {
			used -= <-finished
		}
		if r.stopped(ctx) {
			r.printf("      %-22s not started\n", j.name)
			continue
		}
		used += load
		go func() {
			r.runAndReport(ctx, g, j)
			finished <- load
		}()
	}
	// After a failure, the running jobs may finish, so that they remove their mounts and containers.
	for used > 0 {
		used -= <-finished
	}
	return nil
}

func (r *runner) runAndReport(ctx context.Context, g group, j job) {
	start := time.Now()
	log := filepath.Join(logDir, g.target+"."+j.name+".log")
	o := newOutcome(func(text string) { r.printf("%s", text) })
	cpu, err := r.runJob(ctx, j, o, log)
	skips, verdict := o.verdict(j, err, r.allowSkips)
	if r.results != nil {
		verdict = errors.Join(verdict, r.results.record(j, verdict == nil))
	}

	line := fmt.Sprintf("%-22s %4.0f s, %4.0f s of CPU", j.name, time.Since(start).Seconds(), cpu.Seconds())
	if j.command == nil {
		line += fmt.Sprintf(", tests: %d", len(j.tests))
	}
	switch {
	case verdict == nil:
		r.printf("ok    %s\n%s", line, skips)
	case ctx.Err() != nil:
		r.printf("      %-22s interrupted\n", j.name)
	default:
		r.printf("%v\nFAIL  %s; see %s\n", verdict, line, log)
		r.fail(repeatCommand(g, j, o.failedTests(j, r.allowSkips)))
	}
}

func (r *runner) runJob(ctx context.Context, j job, o *outcome, log string) (cpu time.Duration, err error) {
	f, err := os.Create(log)
	if err != nil {
		return 0, err
	}
	command, dir := j.command, "."
	if command == nil {
		command, dir = j.testCommand(r.root, r.useCache)
	}
	reader, writer := io.Pipe()
	read := make(chan error)
	go func() { read <- o.read(reader, f) }()
	// A test binary gets a minute to print its goroutines after its own timeout.
	cpu, err = execute(ctx, command, dir, j.environment(), j.timeout+time.Minute, writer)
	return cpu, errors.Join(err, writer.Close(), <-read, f.Close())
}

// repeatCommand returns the command that repeats some tests of a job, or else the whole job.
func repeatCommand(g group, j job, tests []string) string {
	run := j.name
	if len(tests) > 0 {
		run = "'^(" + strings.Join(tests, "|") + ")$'"
	}
	words := []string{"make", g.target, "RUN=" + run}
	for _, v := range []string{"SEED=" + j.seed, "RUNS=" + j.runs, "DURATION=" + j.duration, "CI=" + os.Getenv("CI")} {
		if !strings.HasSuffix(v, "=") {
			words = append(words, v)
		}
	}
	if j.count > 0 {
		words = append(words, fmt.Sprint("COUNT=", j.count))
	}
	words = append(words, suiteVariables()...)
	if slices.Contains(j.env, exploreEnv) && j.command == nil {
		words = append(words, "SEED=<the seed in the log>")
	}
	return strings.Join(words, " ")
}

// suiteVariables returns the caller's variables that change what tests do, quoted for a shell.
func suiteVariables() []string {
	var out []string
	for _, v := range slices.Sorted(slices.Values(os.Environ())) {
		if name, value, _ := strings.Cut(v, "="); strings.HasPrefix(name, "DEUCALION_") {
			out = append(out, name+"='"+strings.ReplaceAll(value, "'", `'\''`)+"'")
		}
	}
	return out
}

func (r *runner) printf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(r.out, format, args...)
}

func (r *runner) fail(repeat string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures = append(r.failures, repeat)
}

func (r *runner) stopped(ctx context.Context) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return ctx.Err() != nil || len(r.failures) > 0 && !r.keepGoing
}
