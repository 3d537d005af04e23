// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// event is a line of "go test -json".
type event struct {
	testID
	Action, Output string
}

// testID names a test or subtest. Test is empty for output that belongs to none.
type testID struct{ Package, Test string }

// An outcome collects the results of a job.
type outcome struct {
	report func(string) // Receives the output of a test as soon as it has failed.

	output          map[testID]*excerpt // Of the tests and packages that have not ended.
	passed, failed  map[testID]bool
	skipped         map[testID]string // The reasons.
	deepestSubtests int
}

func newOutcome(report func(string)) *outcome {
	return &outcome{
		report: report, output: map[testID]*excerpt{},
		passed: map[testID]bool{}, failed: map[testID]bool{}, skipped: map[testID]string{},
	}
}

// read consumes a job's output, and copies it to log as plain text.
func (o *outcome) read(r io.Reader, log io.Writer) error {
	var logErr error
	for lines := bufio.NewReader(r); ; {
		line, err := lines.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) != nil || e.Action == "" {
			e = event{Output: string(line)}
		}
		o.add(e)
		if logErr == nil {
			_, logErr = io.WriteString(log, e.Output)
		}
		if errors.Is(err, io.EOF) {
			return logErr
		}
		if err != nil {
			return err
		}
	}
}

func (o *outcome) add(e event) {
	text := cmp.Or(o.output[e.testID], &excerpt{})
	switch {
	case e.Action == "pass":
		o.passed[e.testID] = true
		o.deepestSubtests = max(o.deepestSubtests, strings.Count(e.Test, "/"))
	case e.Action == "skip" && e.Test != "":
		o.skipped[e.testID] = strings.TrimSpace(text.String())
	case e.Action == "fail" && e.Test != "":
		o.failed[e.testID] = true
		o.report(text.String())
	default:
		if e.Output != "" && !strings.HasPrefix(e.Output, "=== ") && !strings.HasPrefix(e.Output, "--- SKIP") {
			text.add(e.Output)
			o.output[e.testID] = text
		}
		return
	}
	delete(o.output, e.testID)
}

// verdict returns an error unless the job's process succeeded and ran all that it should. With
// allowSkips, unlisted skips are returned as text instead.
func (o *outcome) verdict(j job, exit error, allowSkips bool) (skips string, err error) {
	var rest strings.Builder
	for _, id := range sortedIDs(o.output) {
		rest.WriteString(o.output[id].String())
	}
	if exit != nil {
		return "", fmt.Errorf("%s%w", &rest, exit)
	}
	if len(o.failed) > 0 {
		return "", errors.New("tests failed, although their process succeeded")
	}
	for _, line := range j.mustPrint {
		if !slices.Contains(strings.Split(rest.String(), "\n"), line) {
			err = errors.Join(err, fmt.Errorf("the output lacks the line %q", line))
		}
	}
	for _, t := range j.tests {
		id := testID{t.pkg, t.name}
		if _, skipped := o.skipped[id]; !skipped && !o.passed[id] {
			err = errors.Join(err, fmt.Errorf("%s: %s did not run", t.file, t.name))
		}
	}
	for _, id := range sortedIDs(o.skipped) {
		if !maySkip(j, id.Test, o.skipped[id]) {
			skips += fmt.Sprintf("      skipped %s: %s\n", id.Test, o.skipped[id])
		}
	}
	if skips == "" && j.subtests != "" && o.deepestSubtests <= strings.Count(j.subtests, "/") {
		err = errors.Join(err, fmt.Errorf("no subtest matches %q", j.subtests))
	}
	if skips != "" && !allowSkips {
		err = errors.Join(err, fmt.Errorf("%sunlisted skips; provide what these tests need, or see test/runner/skips.go", skips))
	}
	return skips, err
}

// failedTests returns the names of the top-level tests that made the job fail.
func (o *outcome) failedTests(j job, allowSkips bool) []string {
	failed := maps.Clone(o.failed)
	for id, reason := range o.skipped {
		if !allowSkips && !maySkip(j, id.Test, reason) {
			failed[id] = true
		}
	}
	var names []string
	for _, id := range sortedIDs(failed) {
		name, _, _ := strings.Cut(id.Test, "/")
		names = append(names, name)
	}
	return slices.Compact(names)
}

func sortedIDs[V any](m map[testID]V) []testID {
	return slices.SortedFunc(maps.Keys(m), func(a, b testID) int {
		return cmp.Or(cmp.Compare(a.Package, b.Package), cmp.Compare(a.Test, b.Test))
	})
}

// excerptLines is the number of lines that an excerpt keeps at each end.
const excerptLines = 150

// An excerpt holds the start and the end of some output. The log has all of it.
type excerpt struct {
	head, tail []string
	omitted    int
}

func (e *excerpt) add(line string) {
	switch {
	case len(e.head) < excerptLines:
		e.head = append(e.head, line)
	case len(e.tail) < excerptLines:
		e.tail = append(e.tail, line)
	default:
		e.tail = append(e.tail[1:], line)
		e.omitted++
	}
}

func (e *excerpt) String() string {
	text := strings.Join(e.head, "")
	if e.omitted > 0 {
		text += fmt.Sprintf("[%d lines omitted]\n", e.omitted)
	}
	return text + strings.Join(e.tail, "")
}
