// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package decisions tests the decisions of island mode (package trigger) and of the scrape
// assignment (package assign) together, in a model of a cluster. It contains only tests.
//
// The model supplies what the nodes observe, and carries out what they decide. It has no goroutines
// and no clock, so the same commands always give the same output. It leaves out discovery, failed
// scrapes, localhost targets and the merge; test/simulation has those, and tests the wiring.
//
// The files in testdata are scenarios, and TestExplore generates more of them from seeds.
//
//	go test ./test/decisions -run TestScenarios -rewrite    # update the expected output
//	DEUCALION_RUNS=5000 go test ./test/decisions            # run more seeds
//	DEUCALION_SEED=7 go test ./test/decisions               # repeat one seed
//
// # Commands
//
// A scenario is a list of blocks, each with one command per line, "----" and the output.
//
//	start OPTION=VALUE...  begins with a healthy cluster whose leader is n1. The options are nodes,
//	                       voters, series, island-after, election-timeout, max-staleness and
//	                       scrape-interval.
//	advance DURATION       lets time pass, and prints each change of the nodes' work.
//	crash NODE...          ends a process. "restart" starts it again.
//	freeze NODE...         pauses a process, until "thaw".
//	isolate NODE...        cuts all links of a node, until "connect".
//	cut FROM TO...         keeps one node from connecting to others, in that direction only.
//	fill NODE...           makes a disk low, until "free".
//	lag NODE...            keeps a node from applying the log, until "catch-up".
//	skew NODE...           gives a node a wrong clock, so that it must not scrape.
//	lose-job NODE...       keeps an island from reaching the targets of a job that was up.
//	fail NODE...           stops a node's state machine, until it restarts.
//	delay DURATION NODE... makes a node's reports arrive late.
//	stall                  keeps the leader from committing, as overload does, until "resume".
//	elect NODE             transfers the leadership, if the node can lead.
//	heal                   ends all faults.
//	samples NODE           prints whether the rules of a node would continue at once on an island.
//
// A line of output has the time since the start of the block, the islands, the nodes that evaluate
// rules and send alerts, and how many of the 12 targets each node scrapes. A line with "BROKEN"
// reports a broken promise; see promises_test.go.
package decisions
