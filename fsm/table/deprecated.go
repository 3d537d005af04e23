// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package table

// Own is the former name of [Table.SetOwner].
//
// Deprecated: Use SetOwner.
func (t *Table) Own(s *Series, o *Owner) { t.SetOwner(s, o) }
