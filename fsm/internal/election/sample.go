// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package election

import "github.com/deucaliondb/deucalion/storage"

// Clone returns a copy of x that does not share its histogram.
func Clone(x storage.Sample) storage.Sample {
	if x.H != nil {
		x.H = x.H.Copy()
	}
	if x.FH != nil {
		x.FH = x.FH.Copy()
	}
	return x
}
