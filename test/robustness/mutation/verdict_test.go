// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package mutation

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	errAborted      = errors.New("the test crashed or timed out")
	errNotRun       = errors.New("the test was skipped or does not exist")
	errFailed       = errors.New("the test failed")
	errUndetected   = errors.New("the test passed")
	errOtherFailure = errors.New("the test failed, but not in the expected assertion")
)

var (
	// outputEntry matches the output of one call of t.Error, t.Fatal or t.Log, and captures its text.
	outputEntry = regexp.MustCompile(`(?m)^ {4}\S+\.go:\d+: (.*(?:\n {8}.*)*)`)
	// stackTrace matches the part of a testify failure that precedes its message.
	stackTrace = regexp.MustCompile(`^Error Trace: .*? Error: `)
)

// result is the outcome of a test binary that ran one top-level test with -test.v.
type result struct {
	exitCode int
	output   string
}

// checkPassed returns nil if the test ran and passed.
func (r result) checkPassed() error {
	hasLine := func(prefix string) bool { return strings.Contains("\n"+r.output, "\n"+prefix) }
	switch {
	case r.exitCode == 0 && hasLine("--- PASS: "):
		return nil
	case r.exitCode == 0:
		return errNotRun
	case r.exitCode == 1 && hasLine("--- FAIL: "): // A panic or timeout exits with code 2.
		return errFailed
	}
	return errAborted
}

// checkDetected returns nil if the test ended normally, and failed with a message that begins with
// the pattern. Go prints logs and failures alike, so a log that only quotes it must not match.
func (r result) checkDetected(pattern string) error {
	expected := regexp.MustCompile("^(?:" + pattern + ")")
	err := r.checkPassed()
	switch {
	case err == nil:
		return errUndetected
	case !errors.Is(err, errFailed):
		return err
	case !slices.ContainsFunc(r.messages(), expected.MatchString):
		return fmt.Errorf("%w `%s`", errOtherFailure, pattern)
	}
	return nil
}

// messages returns each message of the test as one line.
func (r result) messages() []string {
	var messages []string
	for _, match := range outputEntry.FindAllStringSubmatch(r.output, -1) {
		line := strings.Join(strings.Fields(match[1]), " ")
		messages = append(messages, stackTrace.ReplaceAllString(line, ""))
	}
	return messages
}

func TestVerdict(t *testing.T) {
	failure := func(message string) string {
		return "    x_test.go:7: \n" +
			"        \tError Trace:\tx_test.go:7\n" +
			"        \tError:      \t" + message + "\n" +
			"        \tTest:       \tTestVerdict\n"
	}
	const logged, failed = "    x_test.go:9: no write lost\n", "--- FAIL: TestVerdict (0.00s)\nFAIL\n"
	expected := failure("write lost")
	for _, c := range []struct {
		name             string
		result           result
		passed, detected error
	}{
		{"expected assertion", result{1, expected + failed}, errFailed, nil},
		{"without testify", result{1, "    x_test.go:7: write lost\n" + failed}, errFailed, nil},
		{"printed by a server", result{1, "write lost\n" + failed}, errFailed, errOtherFailure},
		{"second assertion", result{1, failure("no leader") + expected + failed}, errFailed, nil},
		{"several lines", result{1, failure("write\n        \t    \tlost") + failed}, errFailed, nil},
		{"other assertion", result{1, failure("no leader") + failed}, errFailed, errOtherFailure},
		{"quoted in a log", result{1, logged + failure("no leader") + logged + failed}, errFailed, errOtherFailure},
		{"pass", result{0, logged + "--- PASS: TestVerdict (0.00s)\nPASS\n"}, nil, errUndetected},
		{"skip", result{0, logged + "--- SKIP: TestVerdict (0.00s)\nPASS\n"}, errNotRun, errNotRun},
		{"no such test", result{0, "testing: warning: no tests to run\nPASS\n"}, errNotRun, errNotRun},
		{"panic", result{2, expected + failed + "panic: write lost\n"}, errAborted, errAborted},
		{"timeout", result{2, expected + "panic: test timed out after 5m0s\n"}, errAborted, errAborted},
		{"killed", result{-1, expected}, errAborted, errAborted},
		{"build error", result{1, "build server: exit status 1\n"}, errAborted, errAborted},
	} {
		t.Run(c.name, func(t *testing.T) {
			require.ErrorIs(t, c.result.checkPassed(), c.passed)
			require.ErrorIs(t, c.result.checkDetected("write lost"), c.detected)
		})
	}
}
