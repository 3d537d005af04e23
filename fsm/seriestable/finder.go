// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import "github.com/prometheus/prometheus/model/labels"

// Finder returns a function like ByLabels that is faster for runs of consecutive IDs, such as the
// series of one target, because it tries the successor of its last result first. The function may be
// used by any one goroutine.
func (t *Table) Finder() func(labels.Labels) *Series {
	var lastID uint64
	return func(ls labels.Labels) *Series {
		if t.N.Load() == 0 {
			return nil
		}
		s := t.LookUp(lastID + 1)
		if s == nil || !labels.Equal(s.Labels, ls) {
			s = t.ByLabels(ls)
		}
		if s != nil {
			lastID = s.ID
		}
		return s
	}
}
