// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package testnode

import (
	"maps"
	"sync"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// Agreement connects the registries of fake nodes, as a cluster's leader and network do. All nodes are
// voters. Safe for concurrent use.
type Agreement struct {
	voters     []string
	registries map[string]*rollout.Registry

	mu    sync.Mutex // Protects state.
	state kv.Snapshot
}

// NewAgreement returns an Agreement in which nothing is agreed yet.
func NewAgreement(voters ...string) *Agreement {
	a := &Agreement{voters: voters, registries: map[string]*rollout.Registry{}, state: kv.Snapshot{}}
	for _, id := range voters {
		a.registries[id] = rollout.NewRegistry(id)
	}
	a.Sync(nil)
	return a
}

// Registry returns the registry of a node.
func (a *Agreement) Registry(id string) *rollout.Registry { return a.registries[id] }

// Sync exchanges the reports of the nodes that are not down, and commits what they agree on. down may
// be nil.
func (a *Agreement) Sync(down map[string]bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	v := rollout.View{Voters: a.voters, Members: map[string]rollout.Member{}}
	for id, r := range a.registries {
		if report, _ := r.Own(); !down[id] {
			v.Members[id] = rollout.Member{Report: report, Current: true}
		}
	}
	changes := v.Decide(rollout.Read(a.state))
	values, _ := changes.Encoded() // Encoding a hash cannot fail.
	maps.Copy(a.state, values)
	maps.DeleteFunc(a.state, func(_ string, value []byte) bool { return value == nil })
	v.Agreed = rollout.Read(a.state)
	for id, r := range a.registries {
		v.Self = id
		r.Update(v)
	}
}
