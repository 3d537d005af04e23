// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package retention moves the retention cutoff, so that all nodes drop old samples at one log
// index.
//
// The leader raises the cutoff as far as a majority of the voters agrees (votes.go), but not past
// samples that still have to be uploaded, unless the nodes are short of space (stall.go,
// force.go). It lowers the cutoff when a majority has raised its retention (lower.go). It also
// replicates the retention policy and times of a majority (policy.go), keeps the samples of
// replaced settings during the undo window (undo.go), and removes expired samples before a size limit
// drops live ones or a disk fills up (purge.go, shortage.go).
//
// # The cutoff
//
// All nodes hide the samples before the cutoff, and remove the blocks that lie entirely before it.
// The retention time counts back from the newest sample, or from the current time if that is
// earlier. Only the leader counts the votes, and all nodes read the result from the log.
//
// A longer retention time moves the cutoff back, so that older blocks can be imported or restored.
// If the size limit has set the cutoff, it moves back only when that limit is raised.
//
// Neither a leader change nor a wrong clock alters how long a shortage waits for stalled uploads.
// The rules of a policy and the bucket's retention do not wait for uploads, because their samples
// have expired in the bucket too.
//
// # The undo window
//
// During the window, a sample is removed only if the previous settings expire it too. Unless a
// shortage of space or a tombstone cleanup ends it, the window ends only while a majority confirms
// the new settings, and one wrong clock cannot end it.
//
// One voter that is low on space is enough to remove hidden samples, but its --storage.min-free
// counts only up to the value that a majority has. A node that would stay low even without any
// blocks causes no removal, unless a majority is low. A low disk removes the samples that the
// retention time hides in whole blocks, so a block that also has visible samples stays complete,
// unless the policy hides samples too.
//
// If --storage.retention.undo-window changes together with the retention, the longer of the old and
// the new window applies. A lower value applies to the bucket only after the old window has passed
// once, or after a tombstone cleanup.
//
// If a majority loses --objstore.config-file, a window begins in which the nodes drop no samples,
// and DeucalionRetentionHidesSamples fires. The nodes upload the samples when the flag is back.
//
// Two kinds of samples return even if a change is reverted after the window. Blocks in the bucket
// that were not yet deleted or rewritten serve their samples again once that time range has left
// the nodes. The files of a migrated Prometheus are imported again if they still exist.
//
// A window that has begun keeps its end if the flag changes. Shortening the retention time of the
// nodes opens no window if the bucket keeps samples for at least the previous time. Raising
// --objstore.retention does not upload samples again that the bucket has already deleted. A low
// disk or the size limit removes hidden samples only from the nodes, and not from the bucket.
//
// # Policies
//
// Series that match no rule keep the usual retention time. That is the time of the nodes, or
// --objstore.retention if the bucket keeps samples for longer. A long rule is one that exceeds the
// usual time. A node raises its retention time to match such a rule, or with a bucket, the bucket's
// retention. If the nodes have only a size limit, the bucket keeps the other series for as long as
// the longest rule.
//
// Nodes agree on a policy with a long rule only if they also have the same usual time. Without a
// majority, the policy is paused and expires no more samples. If it has a long rule, all other
// series stop expiring too. If a majority has lost the flag, the policy is removed, or paused if it
// has a long rule.
//
// A block is rewritten without its expired series once the undo window has ended and a rule has
// expired the block's whole time range. The nodes do so within a day if their disk budget allows
// it. A policy only hides the samples of foreign blocks, and of those with a no-compact mark. So a
// new cluster on the same bucket that lacks the policy serves the expired samples of all blocks
// that were not rewritten. A policy does not apply to exemplars or metadata.
//
// # Where the other parts of retention are
//
// This package only decides, and proposes log entries. From the settings to the freed space:
//
//   - storage/expiry parses the policy file, and defines the replicated state: which
//     samples are hidden, and which may be removed.
//   - server estimates what a policy would remove, or has hidden (retentionpreview*.go).
//   - cluster/settings finds the settings of a majority.
//   - fsm applies the entries on every node (cutoff.go, apply_expiry.go).
//   - storage hides expired samples from queries (expiry.go), drops the blocks below the cutoff
//     (state.go), and rewrites blocks in which only some series have expired (purge.go).
//   - cluster/disk frees the dropped blocks that Raft snapshots still link.
//   - history/shipper expires and rewrites the blocks in the bucket.
package retention
