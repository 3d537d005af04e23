// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

// Hear decodes a node attribute into the pointer into and reports whether it succeeded.
//
// Deprecated: Use Attributes().Decode, which distinguishes a missing attribute from a decoding
// error.
func (r *Report) Hear(name string, into any) bool {
	found, err := r.Attributes().Decode(name, into)
	return found && err == nil
}
