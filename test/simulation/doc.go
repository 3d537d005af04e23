// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package simulation lets a whole cluster live for hours in seconds: three nodes with all they do, clients, targets, an
// Alertmanager, and a network and disks that fail. Time is simulated (testing/synctest): it passes when nobody has anything to do.
//
// A life is a list of faults; a seed chooses them. The same seed has the same faults, and mostly the same end: Go's scheduler and
// maps are not part of it.
//
//	make simulation LIVES=200
//	make simulation DEUCALION_SIMULATION_SEED=7 DEUCALION_SIMULATION_FAULTS=3,17
//
// TestOutages has lives in which the majority is lost for minutes, again and again. DEUCALION_SIMULATION_OUTAGES=yes repeats one of them.
//
// TestHistory lets days pass. The nodes keep hours, and the rest is in an object storage that fails, too. All answers are held against what was written and deleted,
// also when all disks went back by days.
//
// TestOwnership adds other writers of the bucket and misconfigured nodes. The TestBucket tests are
// fixed scenarios for lost objects, expiry and the grace period.
//
// What must hold: what was acknowledged is there, and nothing that was never sent; reads are linearizable; a term has one leader; the
// nodes have the same data; an alert is told once; rules miss no slot and targets are scraped, but for a moment when the majority is
// lost; some minutes after the last fault all is well.
package simulation
