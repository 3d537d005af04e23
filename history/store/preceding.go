// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// Preceding returns a queryable for the samples that take precedence over a new import: local
// storage, and all intact blocks except those of HA replicas, which only fill gaps.
func (s *Samples) Preceding() storage.Queryable {
	return s.only(func(b bucket.Block) bool { return b.Readable() && !isReplica(b) })
}
