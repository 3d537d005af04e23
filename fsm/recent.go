// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

// recentMap is a map from IDs to values that evicts the oldest ID when it is full.
type recentMap[V any] struct {
	order []string // IDs, oldest first.
	known map[string]V
}

// add inserts id and reports whether it was new. limit is the capacity of the map.
func (r *recentMap[V]) add(id string, v V, limit int) bool {
	if _, ok := r.known[id]; ok {
		return false
	}
	if r.known == nil {
		r.known = map[string]V{}
	}
	if len(r.order) == limit {
		delete(r.known, r.order[0])
		r.order = r.order[1:]
	}
	r.order = append(r.order, id)
	r.known[id] = v
	return true
}
