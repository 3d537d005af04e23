// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import "time"

// The remote_write endpoints, to which monitor/remote sends on the leader.
var (
	// RemoteWriteAttr lists the endpoints in a node's configuration file. It is not reported until
	// the node has loaded that file.
	RemoteWriteAttr = newAttribute[[]RemoteWriteEndpoint]("remote_write")
)

// RemoteWriteEndpoint describes one of a node's endpoints to its peers. It holds hashes, because
// URLs may contain secrets.
type RemoteWriteEndpoint struct {
	ID         string        `json:"id"`       // See endpoint.id.
	Position   string        `json:"position"` // Hash of endpoint.key.
	Timeout    time.Duration `json:"timeout_ns"`
	Relabeling string        `json:"relabeling,omitempty"` // See endpoint.relabeling.
	LoadedAt   time.Time     `json:"loaded_at,omitzero"`   // See endpoint.loadedAt.

	// Kept marks an endpoint that is no longer in the node's file. It is no vote, and is listed only
	// for the sake of the fields below.
	Kept    bool        `json:"kept,omitempty"`
	InDoubt bool        `json:"in_doubt,omitempty"` // Asks all nodes to probe. See access.go.
	Probe   ProbeResult `json:"probe,omitempty"`
	// ProbeStatus is probeOutcome.status.
	ProbeStatus int `json:"probe_status,omitempty"`
	// LogStart is the result of Shipper.logStart.
	LogStart uint64 `json:"log_start,omitempty"`
}

// ProbeResult is the outcome of a probe, or empty if there is no recent one. The values are part of
// the wire format.
type ProbeResult string

// The results of a probe.
const (
	ProbePassed   ProbeResult = "passed"   // A success, a rate limit, or an ambiguous status.
	ProbeRejected ProbeResult = "rejected" // A status that Prometheus does not retry, such as 401.
	ProbeFailed   ProbeResult = "failed"   // No response, or a status that Prometheus retries.
)
