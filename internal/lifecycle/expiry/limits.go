// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package expiry

// Limits are the retention limits of a node that apply to all series, whatever their rule.
type Limits struct {
	// SizeBytes limits the local blocks. It is 0 if there is no limit.
	SizeBytes int64 `json:"size_bytes,omitempty"`
	// Nodes and Bucket are the longest times for which the nodes and object storage keep a sample, as
	// in a policy file. They are empty without a bucket.
	Nodes  string `json:"nodes,omitempty"`
	Bucket string `json:"bucket,omitempty"`
}

// Describe returns how long the series of a rule are kept under the limits.
func (l Limits) Describe(r Rule) string {
	if r.Retention == Forever && l.SizeBytes > 0 && l.Bucket != foreverText {
		return "size limit"
	}
	return FormatRetention(r.Retention)
}
