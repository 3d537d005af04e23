// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

// SourceCounter is the optional method of a series that knows how many blocks and memtables it
// reads. A query then reserves memory only for those sources.
type SourceCounter interface{ NumSources() int }
