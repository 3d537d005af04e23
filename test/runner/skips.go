// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"slices"
	"strings"
)

// A listedSkip permits one test to skip for one reason. It applies only to jobs with -short, so that
// another job of "make test-all" always runs the test.
type listedSkip struct{ test, reason string }

// Do not list a test that lacks a program. Add the program to "make deps".
var listedSkips = []listedSkip{
	{test: "TestPeersWaitsForAgreement", reason: "starts three processes"},
	{test: "TestNodesWithDifferentConfigurations", reason: "starts two processes"},
}

func maySkip(j job, test, reason string) bool {
	return slices.ContainsFunc(listedSkips, func(s listedSkip) bool {
		return j.short && s.test == test && strings.Contains(reason, s.reason)
	})
}
