// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package mutation

import (
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInjectedBugs(t *testing.T) {
	// Each subtest that -run selects registers its test, and then waits in t.Parallel until this
	// function returns. So only the necessary binaries are built, and before any test starts.
	var selected []test
	var s suite
	for _, b := range bugs {
		for _, d := range b.detectors {
			t.Run(b.name+"/"+d.test.name, func(t *testing.T) {
				selected = append(selected, d.test)
				t.Parallel()
				s.check(t, b, d)
			})
		}
	}
	require.NotEmpty(t, selected, "-run selects no bug")
	s.binaries = build(t, selected)
	s.baselines = map[test]func() result{}
	for _, x := range selected {
		s.baselines[x] = sync.OnceValue(func() result { return s.binaries.run(t.Context(), x, "") })
	}
}

// suite is the state that the subtests share.
type suite struct {
	binaries  *binaries
	baselines map[test]func() result // The result of each test without a bug.
	// cpu is held exclusively by tests with servers, whose timing other tests would disturb.
	cpu sync.RWMutex
}

// check requires that the detector's test passes without the bug, and detects the bug.
func (s *suite) check(t *testing.T, b bug, d detector) {
	require.NotNil(t, s.binaries, "the build failed")
	lock := s.cpu.RLocker()
	if d.test.servers {
		lock = &s.cpu
	}
	lock.Lock()
	defer lock.Unlock()

	baseline := s.baselines[d.test]()
	if err := baseline.checkPassed(); err != nil {
		t.Fatalf("Without a bug, %v:\n%s", err, baseline.output)
	}
	mutated := s.binaries.run(t.Context(), d.test, b.name)
	if err := mutated.checkDetected(d.message); err != nil {
		t.Fatalf("%s With this bug, %v:\n%s", b.description, err, mutated.output)
	}
}
