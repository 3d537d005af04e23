// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"cmp"
	"slices"
	"sync"
)

// ReplicaInfo describes a replica that has sent samples.
type ReplicaInfo struct {
	Number Replica `json:"number"`
	Name   string  `json:"name"`
	// Newest is the timestamp of its newest sample in milliseconds, whether stored or deduplicated.
	Newest int64 `json:"newest"`
	// Held is the number of series for which it is the elected replica. It is not stored in
	// snapshots, because it is derived from the series.
	Held int64 `json:"-"`
}

// Senders tracks the replicas that have sent samples recently. Only the apply goroutine may modify
// it. Any goroutine may read it.
type Senders struct {
	mu       sync.RWMutex // mu guards the fields below.
	byName   map[string]*ReplicaInfo
	byNumber map[Replica]*ReplicaInfo
	last     Replica // The last number assigned. Numbers are never reused.
	// standBy is true for one replica of each pair. It is a hint for proposers, and not part of the
	// replicated state.
	standBy map[string]bool
}

// Reset replaces the state with the replicas and the last assigned number from a snapshot.
func (s *Senders) Reset(all []ReplicaInfo, last Replica) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byName, s.byNumber, s.last, s.standBy = map[string]*ReplicaInfo{}, map[Replica]*ReplicaInfo{}, last, map[string]bool{}
	for _, k := range all {
		s.byName[k.Name], s.byNumber[k.Number] = &k, &k
	}
}

// Observe records that the named replica has sent samples up to the timestamp newest, and returns
// its Sender. It assigns a number to a new replica. Replicas take precedence in the order of their
// names.
func (s *Senders) Observe(name string, newest int64) Sender {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.byName[name]
	if k == nil {
		s.last++
		k = &ReplicaInfo{Number: s.last, Name: name, Newest: newest}
		s.byName[name], s.byNumber[k.Number] = k, k
	}
	k.Newest = max(k.Newest, newest)
	return Sender{k.Number, func(r Replica) bool {
		// No lock is needed, because only the apply goroutine calls this function or modifies the
		// map.
		other := s.byNumber[r]
		return other != nil && name < other.Name
	}}
}

// Newest returns the newest timestamp that any replica has sent, and at least 0.
func (s *Senders) Newest() (t int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, k := range s.byName {
		t = max(t, k.Newest)
	}
	return t
}

// SetStandby records whether the named replica is the second one of its pair.
func (s *Senders) SetStandby(name string, leftOut bool) {
	if s.IsStandby(name) == leftOut {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.standBy[name] = leftOut
}

// IsStandby reports whether the named replica is a standby, as last recorded by SetStandby.
func (s *Senders) IsStandby(name string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.standBy[name]
}

// MoveSeries updates the series counts when the elected replica of a series changes. Either
// argument may be 0.
func (s *Senders) MoveSeries(from, to Replica) {
	if from == to {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.byNumber[from]; k != nil {
		k.Held--
	}
	if k := s.byNumber[to]; k != nil {
		k.Held++
	}
}

// Forget removes the replicas that are not elected for any series and whose newest sample is older
// than before.
func (s *Senders) Forget(before int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, k := range s.byName {
		if k.Newest < before && k.Held == 0 {
			delete(s.byName, name)
			delete(s.standBy, name)
			delete(s.byNumber, k.Number)
		}
	}
}

// List returns all replicas sorted by name, and the last assigned number.
func (s *Senders) List() (all []ReplicaInfo, last Replica) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, k := range s.byName {
		all = append(all, *k)
	}
	slices.SortFunc(all, func(a, b ReplicaInfo) int { return cmp.Compare(a.Name, b.Name) })
	return all, s.last
}
