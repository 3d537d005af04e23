// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

var (
	inheritanceRecords = kv.BindJSONMap[rollout.InheritedRecord](kv.InheritanceRecords)
	flagsInEffect      = kv.BindJSON[rollout.InheritedValues](kv.FlagsInEffect)
)

// voterOf identifies the sender of a report.
func voterOf(id string, r peers.Report) rollout.InheritingVoter {
	directory, _ := protocol.DirectoryAttr.Get(r).LastKnown()
	return rollout.InheritingVoter{ID: id, Directory: directory}
}

// inheritanceCache decodes the replicated inheritance once per change. Safe for concurrent use.
type inheritanceCache struct {
	fsm *fsm.FSM

	mu      sync.Mutex // Protects the fields below.
	state   Inheritance
	changed <-chan struct{} // Closed when state is outdated. Nil before the first read.
}

func (c *inheritanceCache) get() Inheritance {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.changed != nil && !isClosed(c.changed) {
		return c.state
	}
	c.changed = c.fsm.Changed(kv.Inheritance.Prefix())
	// An undecodable value counts as missing, so the leader replaces it.
	snapshot := kv.Inheritance.Snapshot(c.fsm)
	c.state.Flags, _, _ = flagsInEffect.Get(snapshot)
	c.state.Records = rollout.InheritedRecords{}
	for _, item := range inheritanceRecords.List(snapshot) {
		c.state.Records[item.ID] = item.Value
	}
	return c.state
}

// inheritanceRecorder runs on the leader and replicates which voters inherit which settings. See
// package rollout.
type inheritanceRecorder struct {
	raft      *raftnode.Raft
	fsm       *fsm.FSM
	peers     *peers.Table
	cache     *inheritanceCache
	poller    *poller
	config    *configRollout
	ownReport func() peers.Report
	put       func(context.Context, kv.Changes) error
	ephemeral bool // cluster.Config.EphemeralDir.
	logger    *slog.Logger

	mu sync.Mutex // Held while the records are updated.
}

// reconcile is the leader task.
func (r *inheritanceRecorder) reconcile(ctx context.Context) error {
	r.config.fetch(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	have, reports := r.cache.get(), r.peers.Fresh(r.raft.OtherVoters())
	reports[r.poller.id] = r.ownReport() // The cached one may predate a reload.
	next := Inheritance{Records: r.nextRecords(have, reports), Flags: have.Flags}
	poll := r.poller.pollUnder(next, reports)
	if !poll.HasQuorum() {
		return raftnode.ErrNotLeader
	}
	next.Flags = poll.FlagsInEffect(have.Flags, r.fsm.Settings())

	var changes kv.Changes
	if !maps.Equal(next.Flags, have.Flags) {
		flagsInEffect.Set(&changes, next.Flags)
	}
	for group, record := range next.Records {
		if !reflect.DeepEqual(record, have.Records[group]) {
			inheritanceRecords.Set(&changes, group, record)
		}
	}
	if changes.Empty() {
		return nil
	}
	if err := r.put(ctx, changes); err != nil {
		return fmt.Errorf("record which nodes inherit settings: %w", err)
	}
	r.logChanges(have.Records, next.Records)
	return nil
}

// nextRecords gathers the inputs of rollout.InheritedRecord.Next for every group.
func (r *inheritanceRecorder) nextRecords(have Inheritance, reports map[string]peers.Report) rollout.InheritedRecords {
	committed, _ := r.config.update()
	view, current, next := r.config.registry.View(), r.fsm.Settings(), rollout.InheritedRecords{}
	update := func(group string, inEffect rollout.InheritedValues, guards map[string]rollout.Guard, voter func(id string) rollout.InheritingVoter) {
		voters := make([]rollout.InheritingVoter, len(view.Voters))
		for i, id := range view.Voters {
			voters[i] = voter(id)
		}
		next[group] = have.Records[group].Next(voters, inEffect, guards)
	}
	polled := func(id string, values rollout.InheritedValues, known bool) rollout.InheritingVoter {
		if !known {
			return rollout.InheritingVoter{ID: id}
		}
		voter := voterOf(id, reports[id])
		voter.Values = values
		return voter
	}

	agreed := committed.Effective()
	for _, section := range rollout.Sections {
		update(string(section), rollout.InheritedValues(agreed[section]), nil, func(id string) rollout.InheritingVoter {
			return view.Voter(id, section)
		})
	}
	update(rollout.Flags, have.Flags, guards(r.ephemeral), func(id string) rollout.InheritingVoter {
		own := attribute.Lookup(protocol.SettingsAttr, reports, id)
		return polled(id, flagsOf(own.Value), own.State == attribute.Present)
	})
	update(rollout.ExternalLabels, current.ExternalLabels.Map(), nil, func(id string) rollout.InheritingVoter {
		own := attribute.Lookup(protocol.ExternalLabelsAttr, reports, id)
		return polled(id, own.Value.Map(), own.State == attribute.Present)
	})
	if !current.Bucket { // All voters have a say in the choice of a future bucket.
		have.Records = nil
	}
	update(rollout.BucketIdentity, rollout.InheritedValues{rollout.BucketFlag: "true"}, nil, func(id string) rollout.InheritingVoter {
		check := attribute.Lookup(protocol.BucketAttr, reports, id).Value
		return polled(id, rollout.InheritedValues{rollout.BucketFlag: strconv.FormatBool(check.Found)}, check.Token != "")
	})
	return next
}

// HasInheritanceRecords reports whether a leader has recorded which voters inherit which settings.
func (m *Manager) HasInheritanceRecords() bool {
	return len(m.inheritance.cache.get().Records) > 0
}

// HeldOnlyBy returns the sorted names of the flags and sections whose value in effect no voter
// other than id is configured with. reports holds fresh reports of the other voters.
func (m *Manager) HeldOnlyBy(id string, reports map[string]peers.Report) []string {
	r := m.inheritance
	state := r.cache.get()
	names := state.Records.HeldOnlyBy(id)
	// The records omit the flags without heirs, but a voter with its own vote can differ too.
	mayHave := func(voter, name string) bool {
		report := reports[voter]
		switch voter {
		case r.poller.id:
			report = r.ownReport()
		case id:
			report, _ = r.peers.Get(id)
		}
		own, known := protocol.SettingsAttr.Get(report).LastKnown()
		return !known || flagsOf(own)[name] == state.Flags[name]
	}
	for name := range state.Flags {
		_, hasHeirs := state.Records[rollout.Flags].Settings[name]
		holders := slices.DeleteFunc(r.raft.Voters(), func(voter string) bool { return !mayHave(voter, name) })
		if !hasHeirs && slices.Equal(holders, []string{id}) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Release gives the heirs of the named flags their own votes, even if those keep less data.
func (m *Manager) Release(ctx context.Context, names []string) error {
	r := m.inheritance
	r.mu.Lock()
	defer r.mu.Unlock()
	var changes kv.Changes
	inheritanceRecords.Set(&changes, rollout.Flags, r.cache.get().Records[rollout.Flags].Release(names))
	return r.put(ctx, changes)
}

func (r *inheritanceRecorder) logChanges(before, after rollout.InheritedRecords) {
	without := func(names, excluded []string) string {
		return strings.Join(slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(excluded, name) }), ", ")
	}
	for _, id := range r.raft.Voters() {
		was, is := before.InheritedBy(id), after.InheritedBy(id)
		gained, lost := without(is, was), without(was, is)
		if gained != "" {
			r.logger.Info("A new node inherits the settings in which it differs, and has no vote on them while a voter that has them remains",
				"id", id, "settings", gained)
		}
		if lost != "" {
			r.logger.Info("A node now votes on settings that it inherited, because it has them or the last voter that had them has left",
				"id", id, "settings", lost)
		}
	}
}
