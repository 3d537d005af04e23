// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package survivor

// Remains is the former name of [DataDir].
//
// Deprecated: Use DataDir.
type Remains = DataDir
