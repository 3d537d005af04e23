// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"time"
)

// The remote_write endpoints, to which monitor/remote sends on the leader.
var (
	// RemoteWriteAttr lists the endpoints in a node's configuration file. It is not reported until
	// the node has loaded that file.
	RemoteWriteAttr = newAttribute[[]RemoteWriteEndpoint]("remote_write")
)

// The offers, in which a former island serves the samples of an outage to the leader.
var (
	// OffersPath lists the offers that an endpoint still needs.
	OffersPath = newPath("/remote-write/offers", "parameter endpoint", jsonOf[[]Offer]())

	// OfferSamplesPath serves a time range of one page of an offer's sorted series.
	OfferSamplesPath = newPath("/remote-write/samples", "parameters offer, endpoint, mint, maxt and skip", remoteReadStream)

	// OfferProgressPath records the progress of the offer that the parameters offer and endpoint name.
	OfferProgressPath = newPath("/remote-write/progress", jsonOf[OfferProgress](), nothing)
)

// RemoteWriteEndpoint describes one of a node's endpoints to its peers. It holds hashes, because
// URLs may contain secrets.
type RemoteWriteEndpoint struct {
	ID         string        `json:"id"`       // See remote.endpoint.id.
	Position   string        `json:"position"` // Hash of remote.endpoint.key.
	Timeout    time.Duration `json:"timeout_ns"`
	Relabeling string        `json:"relabeling,omitempty"` // See remote.endpoint.relabeling.
	LoadedAt   time.Time     `json:"loaded_at,omitzero"`   // See remote.endpoint.loadedAt.

	// Kept marks an endpoint that is no longer in the node's file. It is no vote, and is listed only
	// for the sake of the fields below.
	Kept    bool        `json:"kept,omitempty"`
	InDoubt bool        `json:"in_doubt,omitempty"` // Asks all nodes to probe. See monitor/remote/access.go.
	Probe   ProbeResult `json:"probe,omitempty"`
	// ProbeStatus is the HTTP status of a failed probe, or 0 if there was no response.
	ProbeStatus int `json:"probe_status,omitempty"`
	// LogStart is the result of remote.Shipper.logStart.
	LogStart uint64 `json:"log_start,omitempty"`
}

// ProbeResult is the outcome of a probe, or empty if there is no recent one.
type ProbeResult string

// The results of a probe.
const (
	ProbePassed   ProbeResult = "passed"   // A success, a rate limit, or an ambiguous status.
	ProbeRejected ProbeResult = "rejected" // A status that Prometheus does not retry, such as 401.
	ProbeFailed   ProbeResult = "failed"   // No response, or a status that Prometheus retries.
)

// Offer describes an offer to the leader.
type Offer struct {
	OfferTerms
	OfferProgress
	Name    string `json:"name"`     // Identifies the offer on its node.
	MaxTime int64  `json:"max_time"` // Exclusive.
	Series  uint64 `json:"series"`
}

// OfferTerms are the facts about an offer that its block lacks. They are also stored.
type OfferTerms struct {
	Index      uint64    `json:"index"`       // A log index at which the block had been imported.
	LastDelete uint64    `json:"last_delete"` // The block reflects the deletes up to this log index.
	Deadline   time.Time `json:"deadline"`
}

// OfferProgress is the part of an offer that an endpoint still needs. It is also stored.
type OfferProgress struct {
	From    int64 `json:"from"` // The oldest timestamp.
	Samples int64 `json:"samples"`
	// Begun is set once a leader may have sent some of these samples.
	Begun bool `json:"begun,omitempty"`
}
