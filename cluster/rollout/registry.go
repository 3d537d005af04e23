// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rollout

import (
	"maps"
	"reflect"
	"sync"
)

// Registry holds a node's own hashes and its View. Safe for concurrent use.
type Registry struct {
	mu      sync.Mutex
	pending Report // Becomes own when holds is 0.
	holds   int
	own     Report
	summary Summary
	view    *View
	changed chan struct{}

	suspended bool  // See SetSuspended.
	binding   *View // See Binding.
}

// NewRegistry returns the registry of a node that is the only voter until Update says otherwise.
func NewRegistry(self string) *Registry {
	r := &Registry{changed: make(chan struct{})}
	r.setViewLocked(View{Self: self, Voters: []string{self}})
	return r
}

// Set replaces the hashes of a section with those of the files that the node has loaded.
func (r *Registry) Set(section Section, hashes Hashes) {
	r.modify(func() { r.pending.Loaded = r.pending.Loaded.with(section, hashes) })
}

// Keep replaces the hashes of the items of a section that the node has kept from before a reload.
func (r *Registry) Keep(section Section, hashes Hashes) {
	r.modify(func() {
		if r.pending.Kept = r.pending.Kept.with(section, hashes); len(hashes) == 0 {
			delete(r.pending.Kept, section)
		}
	})
}

// Hold defers the effect of Set and Keep until release is called, so that all sections of a reload
// are agreed together, and those of a reload that is rolled back are never seen.
func (r *Registry) Hold() (release func()) {
	r.modify(func() { r.holds++ })
	return sync.OnceFunc(func() { r.modify(func() { r.holds-- }) })
}

func (r *Registry) modify(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if change(); r.holds == 0 {
		r.own, r.summary = r.pending, r.pending.Summary()
		r.setViewLocked(*r.view)
	}
}

// Own returns the report that the node publishes.
func (r *Registry) Own() (Report, Summary) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.own, r.summary
}

// Update replaces what the node knows of the cluster. It adds the node's own report to v.Members.
func (r *Registry) Update(v View) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.setViewLocked(v)
}

func (r *Registry) setViewLocked(v View) {
	members := map[string]Member{}
	maps.Copy(members, v.Members)
	members[v.Self] = Member{Report: r.own, Current: true}
	if v.Members = members; reflect.DeepEqual(&v, r.view) {
		return
	}
	r.publishLocked(v)
}

func (r *Registry) publishLocked(v View) {
	binding := v
	if r.suspended {
		binding.Agreed = nil
	}
	r.view, r.binding = &v, &binding
	close(r.changed)
	r.changed = make(chan struct{})
}

// View returns the current view. The pointer changes only when the view does.
func (r *Registry) View() *View {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.view
}

// Binding returns the view that decides which jobs and rules this node runs. It equals View, except
// that nothing is agreed while the agreement is suspended. Votes and deletions must use View.
func (r *Registry) Binding() *View {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.binding
}

// SetSuspended sets whether this node runs its own jobs and rules, whatever is agreed. It does so in
// island mode, where a reload would otherwise wait for a commit that cannot happen.
func (r *Registry) SetSuspended(suspended bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.suspended = suspended
	r.publishLocked(*r.view)
}

// Suspended reports whether the agreement is suspended on this node.
func (r *Registry) Suspended() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.suspended
}

// Changed returns a channel that is closed when the view changes. Call it before View, so that no
// change is missed.
func (r *Registry) Changed() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changed
}
