// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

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

// ScrapeMembers is the committed set of the nodes that share the targets.
type ScrapeMembers struct {
	Version uint64   `json:"version"`         // Counts the changes. 0 if no set is committed.
	Nodes   []string `json:"nodes,omitempty"` // Sorted.
	// Shares has the nodes that do not have all of their targets back yet. See rampPolicy.
	Shares map[string]int `json:"shares,omitempty"`
}

// ScrapeState is the value of ScrapeStateAttr.
type ScrapeState struct {
	// DeclinedHash is the hash of the list at declinedPath. It is empty if the list is.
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
	// SourcesHash is the hash of the list at sourcesPath.
	SourcesHash string `json:"sources_hash,omitempty"`
	Spreads     bool   `json:"spreads,omitempty"` // See Options.Mode.
}
