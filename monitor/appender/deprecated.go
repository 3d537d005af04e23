// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"github.com/deucaliondb/deucalion/fsm"
)

// Refused is the former name of [Appendable.CountRejected].
//
// Deprecated: Use CountRejected.
func (a *Appendable) Refused(r fsm.Reason, n int) { a.CountRejected(r, n) }
