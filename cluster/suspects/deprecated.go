// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package suspects

// Ending is the former name of [Crash].
//
// Deprecated: Use Crash.
type Ending = Crash

// Held is the former name of [QuarantinedWork].
//
// Deprecated: Use QuarantinedWork.
type Held = QuarantinedWork

// ErrHeld is the former name of [ErrQuarantined].
//
// Deprecated: Use ErrQuarantined.
var ErrHeld = ErrQuarantined

// Suspects is the former name of [Quarantine].
//
// Deprecated: Use Quarantine.
type Suspects = Quarantine
