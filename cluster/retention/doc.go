// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package retention moves the retention cutoff, so that all nodes drop old samples at one log
// index.
//
// The leader raises the cutoff as far as a majority of the voters agrees (votes.go), but not past
// samples that still have to be uploaded, unless uploads have stalled for too long (stall.go,
// force.go). It lowers the cutoff when a majority has raised its retention (lower.go). It also
// replicates the retention policy and times of a majority (policy.go), keeps the samples of
// replaced settings during the undo window (undo.go), and removes expired samples before a size limit
// drops live ones or a disk fills up (purge.go, shortage.go).
//
// # Where the other parts of retention are
//
// This package only decides, and proposes log entries. From the settings to the freed space:
//
//   - internal/lifecycle/expiry parses the policy file, and defines the replicated state: which
//     samples are hidden, and which may be removed.
//   - server/internal/retentionpreview estimates what a policy would remove, or has hidden.
//   - cluster/internal/settingsvote finds the settings of a majority.
//   - fsm applies the entries on every node (cutoff.go, apply_expiry.go).
//   - storage hides expired samples from queries (expiry.go), drops the blocks below the cutoff
//     (state.go), and rewrites blocks in which only some series have expired (purge.go).
//   - cluster/internal/disk/reclaim frees the dropped blocks that Raft snapshots still link.
//   - history/ship expires and rewrites the blocks in the bucket.
package retention
