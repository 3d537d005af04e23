// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"slices"
	"strings"
)

// A listedSkip permits one test to skip for one reason. It applies only to jobs with -short or with
// the race detector, so that another job of "make test-all" always runs the test.
type listedSkip struct {
	test, reason string
	short, race  bool
}

// Do not list a test that lacks a program. Add the program to "make deps".
var listedSkips = []listedSkip{
	{test: "TestPeersWaitsForAgreement", reason: "starts three processes", short: true},
	{test: "TestNodesWithDifferentConfigurations", reason: "starts two processes", short: true},
	{test: "TestScrapeCacheFollowsTarget", reason: "scrapePool.reload", race: true},
}

func maySkip(j job, test, reason string) bool {
	return slices.ContainsFunc(listedSkips, func(s listedSkip) bool {
		applies := s.short && j.short || s.race && j.build.race
		return applies && s.test == test && strings.Contains(reason, s.reason)
	})
}
