// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package disks tests that alerts, queries and every way to free space keep working on low or full
// disks, and that writes then resume without a restart.
//
// Each case runs real nodes with default flags, each on its own tmpfs, behind the HAProxy
// configuration of deploy/compose and with a real Alertmanager. A node that exits is started again,
// as under systemd. To save time, a case first writes twelve days of history, and then shrinks the
// disks to little more than the nodes need. Further writes use up the rest.
//
// The cases have one, two or all disks low. Nodes must also restart and alert with no free byte,
// and with too few inodes.
//
// The tests need root. With -short, only one case runs for each layout. With -artifacts, "go test"
// keeps the nodes' logs of the cases that fail.
package disks
