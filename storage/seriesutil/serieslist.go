// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

// This file turns a slice of series into a storage.SeriesSet.

import "github.com/prometheus/prometheus/storage"

// NewList returns a set of the given series, with the error and the warnings of source.
func NewList(series []storage.Series, source storage.SeriesSet) storage.SeriesSet {
	return &set{SeriesSet: source, rest: series}
}

type set struct {
	storage.SeriesSet
	at   storage.Series
	rest []storage.Series
}

func (s *set) Next() bool {
	if len(s.rest) == 0 {
		return false
	}
	s.at, s.rest = s.rest[0], s.rest[1:]
	return true
}

func (s *set) At() storage.Series { return s.at }
