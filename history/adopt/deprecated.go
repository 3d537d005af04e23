// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package adopt

// Adopter is the former name of [Migrator].
//
// Deprecated: Use Migrator.
type Adopter = Migrator
