// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

// Close does nothing and returns nil.
//
// Deprecated: A Reader runs nothing in the background, so it need not be closed.
func (r *Reader) Close() error { return nil }
