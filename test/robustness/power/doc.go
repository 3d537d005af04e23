// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package power cuts the power of real nodes, and makes their disks fail or fill up.
//
// Each node and the FILESYSTEM bucket have their own loop-mounted ext4 or XFS file system. In each
// round, the cluster runs a load of writes, deletes and imports until a node is in the middle of one
// operation, such as a flush or a catch-up. Then a fault hits. Afterwards, the nodes must start by
// themselves, have everything that was acknowledged, and report no corruption.
//
// Two more clusters lose only one disk, and survive syncs that fail for a while. With -short, there
// is only one cluster, whose power is cut during the most common operations.
//
// The method has two limits. Both file systems commit their whole journal at most syncs, so a
// missing directory sync rarely shows. Writes that have reached the device are never reordered or
// torn.
//
// The tests need root, loop devices, fanotify permission events, mkfs.ext4 and mkfs.xfs, and skip
// without them. These environment variables control them:
//   - DEUCALION_RUNS is the number of seeds (1 by default). Four
//     consecutive seeds give each cluster every combination of its operations and faults.
//   - DEUCALION_SEED replaces the fixed seeds of test/testkit/testseed.
//   - DEUCALION_POWER_ONLY is a regular expression that selects rounds, such as "full.*flush".
package power
