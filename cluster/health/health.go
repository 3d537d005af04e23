// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package health

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Reason identifies a kind of degradation. The values appear in the HTTP API and in metric labels,
// so they must not change.
type Reason string

// Reasons that make a node unfit to lead.
const (
	DiskSpace          Reason = "disk_space"
	Clock              Reason = "clock"
	Unreachable        Reason = "unreachable"
	FileDescriptors    Reason = "file_descriptors"
	SeriesCapacity     Reason = "series_capacity"
	SlowFsync          Reason = "slow_fsync"
	NoConfiguration    Reason = "no_configuration"
	RulesDiffer        Reason = "rules_differ"
	StoredRules        Reason = "stored_rules"
	BucketAccess       Reason = "bucket_access"
	RemoteWriteDiffers Reason = "remote_write_differs"
	CannotRemoteWrite  Reason = "cannot_remote_write"
	BrokenLink         Reason = "broken_link"
	CorruptSnapshot    Reason = "corrupt_snapshot"
	CorruptData        Reason = "corrupt_data"
	LacksBacklog       Reason = "lacks_backlog"
)

// Reasons that are only reported, because the affected work moves to other nodes by itself.
const (
	CannotScrape        Reason = "cannot_scrape"
	ScrapeConfigDiffers Reason = "scrape_config_differs"
	DiscoveryDiffers    Reason = "discovery_differs"
	CannotNotify        Reason = "cannot_notify"
)

// OtherCluster means that a peer belongs to another cluster. It is only reported, because only an
// operator knows which cluster's data to keep.
const OtherCluster Reason = "other_cluster"

// MissingFeature means that a node refuses requests, because it lacks a receiver or a protection that
// the cluster requires. It is only reported, because a leader needs neither.
const MissingFeature Reason = "missing_feature"

var (
	// Ranked lists the reasons that make a node unfit to lead, most severe first. A new reason goes
	// last. Nodes of the previous release ignore it, so they could otherwise undo a transfer that it
	// has caused.
	Ranked = []Reason{
		DiskSpace, Clock, Unreachable, FileDescriptors, SeriesCapacity, SlowFsync, NoConfiguration, RulesDiffer, StoredRules,
		BucketAccess, RemoteWriteDiffers, CannotRemoteWrite, BrokenLink, CorruptSnapshot, CorruptData, LacksBacklog,
	}
	// Reasons lists all reasons.
	Reasons = slices.Concat(Ranked, []Reason{CannotScrape, ScrapeConfigDiffers, DiscoveryDiffers, CannotNotify, OtherCluster, MissingFeature})
)

// State is the outcome of a Check.
type State int

const (
	// Unknown means that the check has no evidence either way. It is not shown to operators, and
	// never makes a node fitter than another.
	Unknown State = iota
	// Healthy means that the check has passed.
	Healthy
	// Degraded means that the check has failed.
	Degraded
)

// Result is returned by a Check.
type Result struct {
	State State
	// Detail describes a degraded state to operators. It is sent to other nodes, so it must not
	// contain secrets.
	Detail string
	// CanLead says that a degraded node is as fit to lead as a healthy one, such as one that was reloaded
	// before the majority and still uses the agreed configuration.
	CanLead bool
	// FailsAsLeader says that a node whose state is Unknown would be degraded if it led. Other nodes
	// are then preferred as successors, but the node is not shown as degraded.
	FailsAsLeader bool
}

// OK returns a healthy Result.
func OK() Result { return Result{State: Healthy} }

// Degradedf returns a degraded Result with a formatted detail.
func Degradedf(format string, args ...any) Result {
	return Result{State: Degraded, Detail: fmt.Sprintf(format, args...)}
}

// Check returns the current state of this node with respect to one Reason. It is called several
// times a second, so it must be cheap and must not block.
type Check func() Result

// Registry is implemented by *Tracker.
type Registry interface {
	AddHealthCheck(Reason, Check)
}

// Condition is an element of "degraded" in /api/v1/cluster.
type Condition struct {
	Reason Reason    `json:"reason"`
	Detail string    `json:"detail"`
	Since  time.Time `json:"since"`
}

// Warning describes the condition of the given node in one line.
func (c Condition) Warning(node string) string {
	return fmt.Sprintf("node %s is degraded (%s): %s", node, c.Reason, strings.ReplaceAll(c.Detail, "\n", " "))
}

// PeerUnreachableMessage is the warning that package gossip logs if it cannot join a peer. Package
// cluster lowers its level while a member restarts gracefully.
const PeerUnreachableMessage = "Cannot reach a peer; will retry"
