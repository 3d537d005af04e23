// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package health

// Severity ranks a Finding. The values appear in the HTTP API, so they must not change.
type Severity string

// The severities, most severe first.
const (
	Critical Severity = "critical"
	Warning  Severity = "warning"
	Info     Severity = "info" // Not a problem, so it is not listed among the warnings.
)

// Finding is an element of "findings" in /api/v1/cluster.
type Finding struct {
	Severity Severity `json:"severity"`
	// Node is set if the finding concerns the health of one node.
	Node   string `json:"node,omitempty"`
	Text   string `json:"text"`
	Remedy string `json:"remedy,omitempty"`
	// Transient is set if a change of the leader can cause the finding for a moment, because the
	// reports of the nodes are not simultaneous.
	Transient bool `json:"transient,omitempty"`
}

// Warnings returns one line for each finding that is a problem.
func Warnings(findings []Finding) (warnings []string) {
	for _, f := range findings {
		switch {
		case f.Severity == Info:
		case f.Remedy == "":
			warnings = append(warnings, f.Text)
		default:
			warnings = append(warnings, f.Text+"; "+f.Remedy)
		}
	}
	return warnings
}
