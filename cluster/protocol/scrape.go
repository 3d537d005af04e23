// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import "time"

// The assignment of targets, which monitor/scrape computes on every node.
var (
	// ScrapingAttr is reported by the nodes that offer to scrape. Only its presence matters.
	ScrapingAttr = newAttribute[bool]("scrape")

	// LocalScrapingAttr is reported by a node that does not participate because its clock is wrong,
	// its disk is low or its shutdown has begun, but still scrapes the local targets of its machine,
	// which no other machine can reach. Only its presence matters.
	LocalScrapingAttr = newAttribute[bool]("scrape_local")

	// ScrapeMembersAttr is the value of kv.ScrapeMembers that a node has applied. All nodes use the
	// newest one, so a follower that lags takes over targets as early as the others.
	ScrapeMembersAttr = newAttribute[ScrapeMembers]("scrape_members")

	// ScrapeStateAttr describes the scrapes that a node cannot do.
	ScrapeStateAttr = newAttribute[ScrapeState]("scrape_state")

	// TargetsHashAttr is a hash of the keys of the targets that a node has discovered.
	TargetsHashAttr = newAttribute[string]("targets")

	// WaitingTargetsField lets a rolling restart wait for the first scrapes of a node.
	WaitingTargetsField = newStatusField[int64]("waiting_targets")
)

// MaxScrapeMessageBytes limits the requests and responses of monitor/scrape.
const MaxScrapeMessageBytes = 64 << 20

const targetKeys = "little-endian 64-bit keys"

// The lists that monitor/scrape fetches when their hash in an attribute has changed.
var (
	// ScrapeTargetsPath serves the keys of a node's discovered targets.
	ScrapeTargetsPath = newPath("/scrape/targets", nothing, targetKeys)

	// ScrapeDeclinedPath serves the keys of the targets that a node declines.
	ScrapeDeclinedPath = newPath("/scrape/declined", nothing, targetKeys)

	// ScrapeSourcesPath serves pairs of keys that say where a node would get its series from.
	ScrapeSourcesPath = newPath("/scrape/endpoints", nothing, targetKeys)
)

// The questions of monitor/scrape about single targets.
var (
	// ScrapeTakeoverCall returns a node's latest scrapes of targets that the caller takes over.
	ScrapeTakeoverCall = newHTTPCall[TakeoverQuery, TakeoverReport]("/scrape/takeover", MaxScrapeMessageBytes)

	// ScrapePresenceCall tells the leader whether a node still has targets that nobody scrapes.
	ScrapePresenceCall = newHTTPCall[PresenceQuery, PresenceReport]("/scrape/presence", MaxScrapeMessageBytes)

	// ScrapeShareCall returns the targets that a node has had recently, for /api/v1/targets.
	ScrapeShareCall = newHTTPCall[ShareQuery, ShareReport]("/scrape/share", MaxScrapeMessageBytes)

	// ScrapeRelayPath passes a request of monitor/scrape on to a third node.
	ScrapeRelayPath = newPath("/scrape/relay", "parameters node and path, and the request for that path", "the response of that path")
)

// ScrapeMembers is the committed set of the nodes that share the targets.
type ScrapeMembers struct {
	Version uint64   `json:"version"`         // Counts the changes. 0 if no set is committed.
	Nodes   []string `json:"nodes,omitempty"` // Sorted.
	// Shares has the nodes that do not have all of their targets back yet. See assign.Set.
	Shares map[string]int `json:"shares,omitempty"`
}

// ScrapeState is the value of ScrapeStateAttr.
type ScrapeState struct {
	// DeclinedHash is the hash of the list at ScrapeDeclinedPath. It is empty if the list is.
	DeclinedHash string `json:"declined_hash,omitempty"`
	// CannotCommit is true while the node is cut off from the leader, or its commits fail or stall.
	CannotCommit bool `json:"cannot_commit,omitempty"`
	// Backlogged is true while first scrapes wait for their turn.
	Backlogged bool `json:"backlogged,omitempty"`
	// Overloaded is true while the node lacks CPU time. Its reports may then be late.
	Overloaded bool `json:"overloaded,omitempty"`
	// Isolated is true while the node hears from no majority of the voters.
	Isolated bool `json:"isolated,omitempty"`
	// JobsHash is a hash of the loaded jobs, for the status of the cluster. It is empty before the
	// first configuration.
	JobsHash string `json:"jobs_hash,omitempty"`
	// SourcesHash is the hash of the list at ScrapeSourcesPath.
	SourcesHash string `json:"sources_hash,omitempty"`
	Spreads     bool   `json:"spreads,omitempty"` // See scrape.Options.Mode.
}

// PresenceQuery lists results of scrape.targetHash, by job.
type PresenceQuery map[string][]uint64

// PresenceReport is a node's response to a PresenceQuery. It omits the jobs that the node lacks.
type PresenceReport map[string]JobPresence

// JobPresence describes the requested targets of a job on one node.
type JobPresence struct {
	// Outvoted is whether the node has other settings for the job than the agreed ones.
	Outvoted bool `json:"outvoted,omitempty"`
	// Discovered is whether every discovery mechanism of the job has delivered a complete result.
	Discovered bool            `json:"discovered,omitempty"`
	Has        map[uint64]bool `json:"has,omitempty"`
	// Local is whether the job has targets that are different on each machine.
	Local bool `json:"local,omitempty"`
	// Uptime is how long the node has been discovering the job's targets.
	Uptime time.Duration `json:"uptime,omitempty"`
	// SinceRemoval is how long ago any target of the job last disappeared, or 0 if none has.
	SinceRemoval time.Duration `json:"since_removal,omitempty"`
}

// TakeoverQuery lists the targets that a node is about to scrape.
type TakeoverQuery struct {
	Node string   `json:"node"` // The node that asks.
	Keys []uint64 `json:"keys"` // See scrape.scheduledTarget.key.
}

// TakeoverReport omits the targets that the node has not had recently.
type TakeoverReport map[uint64]ScrapeStatus

// ScrapeStatus describes the latest scrape of a target by one node.
type ScrapeStatus struct {
	Holds  bool          `json:"holds,omitempty"` // Whether the node intends to make the next one too.
	Due    time.Time     `json:"due,omitzero"`
	State  ScrapeOutcome `json:"state,omitempty"`
	Report ScrapeReport  `json:"report,omitzero"`
}

// ScrapeReport is what /api/v1/targets shows of a scrape. It moves with the target, whose health
// would otherwise be unknown for an interval after each failure.
type ScrapeReport struct {
	At       time.Time     `json:"at"`
	Duration time.Duration `json:"duration_ns"`
	Error    string        `json:"error,omitempty"`
}

// ScrapeOutcome is the state of a scrape.
type ScrapeOutcome string

// The states of a scrape.
const (
	ScrapeRunning ScrapeOutcome = "running" // The request or the commit is in flight.
	ScrapeStored  ScrapeOutcome = "stored"
	ScrapeDropped ScrapeOutcome = "dropped" // The request is over, but nothing was stored.
	// ScrapeInterrupted means that the node stopped, or was paused or cut off. The target may still
	// be working on the request.
	ScrapeInterrupted ScrapeOutcome = "interrupted"
)

// ShareQuery asks which targets a node has had during the last Period.
type ShareQuery struct {
	Period time.Duration `json:"period_ns"`
	Job    string        `json:"job,omitempty"` // Empty for all jobs.
}

// ShareReport holds results of scrape.targetID.key.
type ShareReport struct {
	Listed     []uint64 `json:"listed,omitempty"`      // The node has had them throughout the period.
	Moving     []uint64 `json:"moving,omitempty"`      // They have come or gone in the period.
	Former     []uint64 `json:"former,omitempty"`      // They have gone, but RecentTargets still had them.
	Removed    []uint64 `json:"removed,omitempty"`     // The node's discovery has recently dropped them.
	Unknown    []uint64 `json:"unknown,omitempty"`     // The listed ones that have lacked a health in the period.
	NoMetadata []uint64 `json:"no_metadata,omitempty"` // The listed ones that it had not scraped before.
	Waiting    int      `json:"waiting,omitempty"`     // The number of targets that wait for their turn.
}
