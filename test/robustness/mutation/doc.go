// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package mutation checks that the tests detect deliberate bugs, most of which are modeled on bugs
// in real databases. A bug that no test detects shows a gap in the tests.
//
// Each bug in bugs_test.go has patches of the product's source, and the tests that must detect it.
// TestInjectedBugs compiles all patches into one build with "go test -overlay", so the working tree
// is not modified, and enables one bug in each process. A test must pass without the bug, and must
// fail with it in the expected assertion. A timeout, panic, skip or other failure does not count.
//
// "make test-mutation" runs all bugs, and RUN=TestInjectedBugs/apply-twice selects one. Bugs that
// test/robustness/fault detects need root and the programs from "make deps".
//
// If TestPatchesApply fails after a change to the product, adapt the patch and run its bug.
package mutation
