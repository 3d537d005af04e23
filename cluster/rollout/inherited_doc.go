// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rollout

// The code in inherited*.go keeps new nodes from outvoting the settings in effect.
//
// A voter whose data directory has never run with the value in effect of a setting is an heir: its
// vote is replaced with that value. All tallies count the replaced votes, so a majority still means
// a majority of all voters. An heir gains its own vote, permanently, when it has the value itself or
// when the last voter that had the value leaves. If the established voters all change the value
// instead, the heirs follow their majority. A [Guard] restricts both for settings that destroy data.
//
// The rules in detail:
//
//   - Each setting, external label, job, static target and endpoint is inherited separately.
//   - The voters that bootstrap a cluster inherit nothing. The survivor of a forced recovery counts
//     as a new voter.
//   - A shorter retention or undo window, a lower size limit, another retention policy and the
//     removal of the bucket can destroy data. The heirs keep the old value until a majority of all
//     voters is configured to drop the same samples.
//   - When the last voter that had the value is wiped, scaled down or left out of a forced recovery,
//     an heir keeps inheriting the retention time, size limit, retention policy, bucket retention
//     and undo window for as long as its own value would keep less. Pods with emptyDir volumes and
//     --cluster.kubernetes are exempt, because every change of a flag wipes them.
//   - When a single node grows into a cluster, the new nodes inherit all of its jobs, so these become
//     jobs of the cluster. To keep a job on the first node alone, the operator must remove it there
//     after the other nodes have joined, and add it again.
//
// The leader replicates one [Record] for each group of settings, and updates it with [Record.Next].
//
// This package only decides whose vote counts. Package cluster/rollout tallies the votes on
// configuration files, and package cluster/settings those on cluster-wide settings.
