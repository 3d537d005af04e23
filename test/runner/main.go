// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Command runner runs the tiers of the test suite for the Makefile. gate.go lists what every change
// must pass, and groups.go everything else.
//
// For each group, the runner first builds all binaries, and then runs as many jobs side by side as
// the cores allow. A job passes only if each test that it selects has passed, or was skipped for a
// reason in skips.go. The output of the jobs is in bin/test/logs.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/deucaliondb/deucalion/test/framework"
)

// options holds the variables of the Makefile. An empty one has its default.
type options struct {
	run, seed, runs, duration, base string
	count                           int
	all                             bool
}

func main() {
	var o options
	flag.StringVar(&o.run, "run", "", "the name of a job, or a pattern as for go test -run")
	flag.StringVar(&o.seed, "seed", "", "the seed of randomized tests")
	flag.StringVar(&o.runs, "runs", "", "the number of seeds or rounds of randomized tests")
	flag.StringVar(&o.duration, "duration", "", "how long tests keep up their load or faults")
	flag.StringVar(&o.base, "base", "main", "stress: the branch or commit to compare with")
	flag.IntVar(&o.count, "count", 20, "stress: the number of repetitions")
	flag.BoolVar(&o.all, "all", false, "test, test-smoke: use no earlier results")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := runTarget(ctx, flag.Arg(0), o)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "FAILED:", err)
		os.Exit(1)
	}
}

// runTarget implements a target of the Makefile.
func runTarget(ctx context.Context, target string, o options) error {
	if target == "help" {
		for _, g := range append([]group{smoke}, groups...) {
			fmt.Printf("  %-22s %s\n", g.target, g.about)
		}
		return nil
	}
	if err := errors.Join(o.validate(), enterRepository()); err != nil {
		return err
	}
	tests, err := findTests(".")
	if err != nil {
		return err
	}
	plan, err := planOf(ctx, target, o, tests)
	if err != nil {
		return err
	}

	// Two runs would replace each other's binaries and logs.
	lockCtx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	lock, err := framework.Lock(lockCtx, logDir)
	if err != nil {
		return fmt.Errorf("is another test run using this working tree? %w", err)
	}
	defer lock.Close()

	inCI := !slices.Contains([]string{"", "0", "false"}, os.Getenv("CI"))
	r := &runner{
		out:       os.Stdout,
		capacity:  runtime.GOMAXPROCS(0) * core,
		keepGoing: !inCI && target != "lint" || target == "test-all" || target == "explore",
		// These two targets must pass without root and without "make deps".
		allowSkips: !inCI && (target == "test" || target == "stress"),
		useCache:   target == "test" && !o.all,
		selective:  (target == quickTarget || target == smoke.target) && o.run == "" && !o.all,
		resume:     target == "test-all",
	}
	if target == quickTarget && !exists(".git") {
		r.selective = false // Without Git, it is unknown which files are inputs.
	} else if strings.HasPrefix(target, "test") {
		cache, err := os.UserCacheDir()
		if err != nil {
			return err
		}
		if r.results, err = loadResults(ctx, filepath.Join(cache, "deucalion", "passed")); err != nil {
			return err
		}
	}
	return r.run(ctx, plan)
}

// planOf returns the groups of a target, with the tests that their jobs must run.
func planOf(ctx context.Context, target string, o options, tests []test) ([]group, error) {
	var plan []group
	switch target {
	case "test-all":
		plan = slices.Concat(lint, groups)
	case "explore":
		plan = exploration()
	case "stress":
		return stress(ctx, o, tests)
	default:
		plan = slices.DeleteFunc(slices.Concat(gate, groups), func(g group) bool { return g.target != target })
	}
	if len(plan) == 0 {
		return nil, fmt.Errorf(`there is no target %q; "make help" lists the groups`, target)
	}
	return selectTests(plan, o, tests)
}

func (o options) validate() error {
	if os.Getenv("FULL") == "1" {
		return errors.New(`FULL=1 has been replaced by "make test-all"`)
	}
	if os.Getenv("DEUCALION_BIN") != "" {
		return errors.New(`DEUCALION_BIN would replace the servers of this tree; unset it, or use "go test -tags e2e"`)
	}
	if _, err := strconv.ParseUint(o.seed, 10, 64); o.seed != "" && err != nil {
		return fmt.Errorf("SEED=%s is not a non-negative integer", o.seed)
	}
	if n, err := strconv.Atoi(o.runs); o.runs != "" && (err != nil || n < 1) {
		return fmt.Errorf("RUNS=%s is not a positive integer", o.runs)
	}
	if d, err := time.ParseDuration(o.duration); o.duration != "" && (err != nil || d <= 0) {
		return fmt.Errorf("DURATION=%s is not a duration such as 90s or 10m", o.duration)
	}
	if o.count < 1 {
		return fmt.Errorf("COUNT=%d is not a positive integer", o.count)
	}
	return nil
}

// enterRepository sets the working directory and the environment that all jobs inherit.
func enterRepository() error {
	root, err := framework.Root()
	if err != nil {
		return err
	}
	path := []string{os.Getenv("PATH"), "/usr/sbin", "/sbin"}
	if cache, err := os.UserCacheDir(); err == nil {
		path = append(path, filepath.Join(cache, "deucalion", "bin")) // See "make deps".
	}
	// Jobs call make too, which must not inherit the variables of this call.
	return errors.Join(os.Chdir(root), os.Setenv("PATH", strings.Join(path, ":")), os.Unsetenv("MAKEFLAGS"))
}
