// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"
)

const (
	// jobTimeout ends a job that hangs. It leaves room for a slow machine and an empty build cache.
	jobTimeout = 40 * time.Minute
	// longTimeout replaces it if the caller has chosen the length of a run.
	longTimeout = 48 * time.Hour
)

var parenthesized = regexp.MustCompile(`\([^/]*\)`)

// selectTests applies the options to the jobs, and drops the jobs that have nothing to run.
func selectTests(plan []group, o options, tests []test) ([]group, error) {
	top, subtests, _ := strings.Cut(o.run, "/")
	if subtests != "" && strings.Contains(parenthesized.ReplaceAllString(o.run, ""), "|") {
		return nil, errors.New("RUN: with subtests, put alternatives in parentheses, as in (A|B)/(x|y)")
	}
	wanted, err := regexp.Compile(top)
	if err != nil {
		return nil, fmt.Errorf("RUN: %w", err)
	}
	namesJob := slices.ContainsFunc(jobsOf(plan), func(j job) bool { return j.name == o.run })

	selected := mapJobs(plan, func(j job) (job, bool) {
		j.seed, j.runs, j.duration = o.seed, cmp.Or(o.runs, j.runs), cmp.Or(o.duration, j.duration)
		j.timeout = jobTimeout
		if o.runs != "" || o.duration != "" {
			j.timeout = longTimeout
		}
		j.tests = j.selects(tests, runtime.GOOS)
		if o.run == "" || namesJob {
			return j, (j.command != nil || len(j.tests) > 0) && (o.run == "" || j.name == o.run)
		}
		j.only, j.subtests = cmp.Or(top, j.only), cmp.Or(subtests, j.subtests)
		j.tests = slices.DeleteFunc(j.tests, func(t test) bool { return !wanted.MatchString(t.name) })
		return j, len(j.tests) > 0
	})
	if len(selected) == 0 {
		return nil, noMatch(plan, o.run, slices.DeleteFunc(slices.Clone(tests), func(t test) bool { return !wanted.MatchString(t.name) }))
	}
	return selected, nil
}

// noMatch explains why run selects nothing in plan. It matches the given tests elsewhere.
func noMatch(plan []group, run string, elsewhere []test) error {
	for _, g := range slices.Concat(groups, gate) {
		for _, j := range g.jobs {
			if j.name == run || len(j.selects(elsewhere, runtime.GOOS)) > 0 {
				return fmt.Errorf(`RUN=%s matches nothing in this target, but it does in "make %s"`, run, g.target)
			}
		}
	}
	if len(elsewhere) > 0 {
		return errNoJob(elsewhere[0])
	}
	var names []string
	for _, j := range jobsOf(plan) {
		names = append(names, j.name)
	}
	return fmt.Errorf("RUN=%s matches no test, and none of the jobs %s", run, strings.Join(names, ", "))
}

func errNoJob(t test) error {
	return fmt.Errorf("%s: no job runs %s; add it to test/runner/groups.go", t.file, t.name)
}

// orphans returns the tests that "make test-all" does not run in full with the given groups.
func orphans(plan []group, tests []test) []test {
	covered := map[test]bool{}
	for _, j := range jobsOf(plan) {
		for _, t := range j.selects(tests, "linux") {
			covered[t] = covered[t] || !j.short && j.subtests == ""
		}
	}
	return slices.DeleteFunc(slices.Clone(tests), func(t test) bool {
		// These are no tests. They record the data of a release, with the build tag record.
		records := t.dir == "test/upgrade" && strings.HasPrefix(t.name, "TestMake") && !e2eBuild.includes(t.file, "linux")
		return covered[t] || records
	})
}

// selects returns those of the tests that the job runs on an operating system.
func (j job) selects(tests []test, goos string) []test {
	only := regexp.MustCompile("^(" + cmp.Or(j.only, ".*") + ")$")
	except := regexp.MustCompile("^(" + j.except + ")$")
	return slices.DeleteFunc(slices.Clone(tests), func(t test) bool {
		named := only.MatchString(t.name) && !except.MatchString(t.name)
		return !named || !j.hasPackage(t) || !cmp.Or(j.build, e2eBuild).includes(t.file, goos)
	})
}

func (j job) hasPackage(t test) bool {
	found := false
	for pattern := range strings.FieldsSeq(j.packages) {
		pattern, excluded := strings.CutPrefix(pattern, "-")
		prefix, recursive := strings.CutSuffix(pattern, "...")
		sameModule := t.module == "." || strings.HasPrefix(prefix, t.module+"/")
		if t.dir == pattern || recursive && sameModule && strings.HasPrefix(t.dir+"/", prefix) {
			found = !excluded
		}
	}
	return found
}

// mapJobs returns a copy of plan with the jobs that f keeps, and without empty groups.
func mapJobs(plan []group, f func(job) (changed job, keep bool)) []group {
	var out []group
	for _, g := range plan {
		var jobs []job
		for _, j := range g.jobs {
			if changed, keep := f(j); keep {
				jobs = append(jobs, changed)
			}
		}
		if len(jobs) > 0 {
			g.jobs = jobs
			out = append(out, g)
		}
	}
	return out
}

func jobsOf(plan []group) []job {
	var jobs []job
	for _, g := range plan {
		jobs = append(jobs, g.jobs...)
	}
	return jobs
}
