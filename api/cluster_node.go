// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/memory"
)

// nodeStatus is one element of "nodes" in /api/v1/cluster. openapi.yaml documents every field.
type nodeStatus struct {
	// The member as the responding node sees it.
	ID          string `json:"id"`
	Role        string `json:"role"`
	RaftAddress string `json:"raft_address"`
	Lag         uint64 `json:"lag"`
	Voter       bool   `json:"voter"`
	Alive       bool   `json:"alive"`
	Restarting  bool   `json:"restarting,omitempty"`

	// The fixed part of the member's own report. See peers.Report.
	HTTPAddress     string   `json:"http_address"`
	Version         string   `json:"version"`
	Level           uint32   `json:"level"`
	Leader          bool     `json:"leader"`
	Term            uint64   `json:"term"`
	AppliedIndex    uint64   `json:"applied_index"`
	CommitIndex     uint64   `json:"commit_index"`
	LastIndex       uint64   `json:"last_index"`
	Voters          []string `json:"voters,omitempty"`
	LeaderInContact string   `json:"hears,omitempty"`
	Recovering      string   `json:"recovering,omitempty"`
	Disk            string   `json:"disk,omitempty"`
	Corruption      string   `json:"damaged,omitempty"`
	Err             string   `json:"err,omitempty"`
	Reclaiming      bool     `json:"reclaiming,omitempty"`
	ClockOffset     float64  `json:"clock_offset_seconds"`
	ClockOff        bool     `json:"clock_off,omitempty"`

	// Node attributes and status fields. Each is nil unless the member reports it.
	Addresses           *reported[[]string]                       `json:"addresses,omitempty"`
	Migration           *reported[protocol.MigrationProgress]     `json:"adopting,omitempty"`
	AlertRelabelingHash *reported[string]                         `json:"alert_relabeling_hash,omitempty"`
	Alertmanagers       *reported[[]string]                       `json:"alertmanagers,omitempty"`
	BlocksBytes         *reported[int64]                          `json:"blocks_bytes,omitempty"`
	Bucket              *reported[protocol.OwnerRecordCheck]      `json:"bucket,omitempty"`
	Capacity            *reported[protocol.NodeCapacity]          `json:"capacity,omitempty"`
	CatchUp             *reported[protocol.CatchUpProgress]       `json:"catch_up,omitempty"`
	ConfigHash          *reported[string]                         `json:"config_hash,omitempty"`
	Configuration       *reported[rollout.Summary]                `json:"configuration,omitempty"`
	ConfigInEffect      *reported[string]                         `json:"configuration_in_effect,omitempty"`
	DefaultWindow       *reported[time.Duration]                  `json:"default_out_of_order_window_ns,omitempty"`
	Degraded            *reported[[]health.Condition]             `json:"degraded,omitempty"`
	Digest              *reported[protocol.DigestStatus]          `json:"digest,omitempty"`
	DirectoryID         *reported[string]                         `json:"directory_id,omitempty"`
	Elections           *reported[[]protocol.Election]            `json:"elections,omitempty"`
	ExternalLabels      *reported[map[string]string]              `json:"external_labels,omitempty"`
	Quarantined         *reported[[]protocol.QuarantinedWork]     `json:"held_back,omitempty"`
	LongTermStorage     *reported[protocol.HistoryStatus]         `json:"history,omitempty"`
	InheritedSize       *reported[protocol.InheritedSize]         `json:"inherited_size,omitempty"`
	Island              *reported[protocol.IslandStatus]          `json:"island,omitempty"`
	IslandEnded         *reported[time.Time]                      `json:"island_ended,omitempty"`
	Files               *reported[nodefiles.Status]               `json:"files,omitempty"`
	LastCrash           *reported[protocol.InflightCrash]         `json:"last_end,omitempty"`
	LocalFlags          *reported[map[string]string]              `json:"local_flags,omitempty"`
	Loopback            *reported[string]                         `json:"loopback,omitempty"`
	MachineLocal        *reported[map[rollout.Section][]string]   `json:"machine_local,omitempty"`
	Memory              *reported[memory.Report]                  `json:"memory,omitempty"`
	MinFreeBytes        *reported[int64]                          `json:"min_free_bytes,omitempty"`
	PushedConfig        *reported[config.NodeStatus]              `json:"pushed_config,omitempty"`
	Receivers           *reported[[]string]                       `json:"receivers,omitempty"`
	ReloadError         *reported[string]                         `json:"reload_error,omitempty"`
	ReloadFailed        *reported[bool]                           `json:"reload_failed,omitempty"`
	RemoteWrite         *reported[[]protocol.RemoteWriteEndpoint] `json:"remote_write,omitempty"`
	Repairing           *reported[bool]                           `json:"repairs,omitempty"`
	Requirements        *reported[protocol.Requirements]          `json:"requirements,omitempty"`
	Restart             *reported[protocol.RestartState]          `json:"restart,omitempty"`
	RolesHash           *reported[string]                         `json:"roles_hash,omitempty"`
	RulerStarted        *reported[time.Time]                      `json:"ruler_started,omitempty"`
	RulesHash           *reported[string]                         `json:"rules_hash,omitempty"`
	Scraping            *reported[bool]                           `json:"scrape,omitempty"`
	ScrapingLocal       *reported[bool]                           `json:"scrape_local,omitempty"`
	ScrapeMembers       *reported[protocol.ScrapeMembers]         `json:"scrape_members,omitempty"`
	ScrapeState         *reported[protocol.ScrapeState]           `json:"scrape_state,omitempty"`
	SeriesOffenders     *reported[[]fsm.Offender]                 `json:"series_offenders,omitempty"`
	Settings            *reported[protocol.Settings]              `json:"settings,omitempty"`
	SettingsDifferences *reported[[]protocol.SettingDifference]   `json:"settings_differences,omitempty"`
	SizeCutoff          *reported[int64]                          `json:"size_cutoff,omitempty"`
	Purged              *reported[protocol.Purged]                `json:"purged,omitempty"`
	SpaceRequest        *reported[protocol.SpaceRequest]          `json:"space_request,omitempty"`
	SnapshotTime        *reported[time.Time]                      `json:"snapshot_time,omitempty"`
	TargetsHash         *reported[string]                         `json:"targets,omitempty"`
	WaitingTargets      *reported[int64]                          `json:"waiting_targets,omitempty"`
	UpgradeUndoWindow   *reported[time.Duration]                  `json:"upgrade_undo_window_ns,omitempty"`

	// unknown holds the attributes that have no field above, such as those of a newer version. They
	// are passed through unchanged.
	unknown map[string]json.RawMessage
}

// newNodeStatus converts the status of a member. It omits undecodable attributes, so that the
// response always matches the schema, and returns a warning for each of them.
func newNodeStatus(s peers.Status) (_ nodeStatus, warnings []string) {
	d := &attributeDecoder{set: s.Attributes(), remaining: maps.Clone(s.Told)}
	node := nodeStatus{
		ID: s.ID, Role: s.Role, RaftAddress: s.Address, Lag: s.Lag, Voter: s.Voter, Alive: s.Alive, Restarting: s.Restarting,

		HTTPAddress: s.HTTPAddress, Version: s.Version, Level: s.Level, Leader: s.Leader, Term: s.Term,
		AppliedIndex: s.AppliedIndex, CommitIndex: s.CommitIndex, LastIndex: s.LastIndex,
		Voters: s.Voters, LeaderInContact: s.Hears, Recovering: s.Recovering, Disk: s.Disk,
		Corruption: s.Damaged, Err: s.Err, Reclaiming: s.Reclaiming, ClockOffset: s.ClockOffset, ClockOff: s.ClockOff,
	}
	decodeAttribute(d, protocol.MigrationAttr, &node.Migration)
	decodeAttribute(d, protocol.AlertRelabelingHashAttr, &node.AlertRelabelingHash)
	decodeNamed(d, protocol.AddressesAttr.Name(), &node.Addresses)
	decodeAttribute(d, protocol.AlertmanagersAttr, &node.Alertmanagers)
	decodeAttribute(d, protocol.BlocksBytesField, &node.BlocksBytes)
	decodeAttribute(d, protocol.BucketAttr, &node.Bucket)
	decodeAttribute(d, protocol.CapacityAttr, &node.Capacity)
	decodeAttribute(d, protocol.CatchUpField, &node.CatchUp)
	decodeAttribute(d, protocol.ConfigHashField, &node.ConfigHash)
	decodeAttribute(d, protocol.ConfigAttr, &node.Configuration)
	decodeAttribute(d, protocol.ConfigInEffectField, &node.ConfigInEffect)
	decodeAttribute(d, protocol.DefaultWindowAttr, &node.DefaultWindow)
	decodeAttribute(d, protocol.DegradedField, &node.Degraded)
	decodeAttribute(d, protocol.DigestField, &node.Digest)
	decodeAttribute(d, protocol.DirectoryAttr, &node.DirectoryID)
	decodeAttribute(d, protocol.ElectionsField, &node.Elections)
	decodeNamed(d, protocol.ExternalLabelsAttr.Name(), &node.ExternalLabels)
	decodeAttribute(d, protocol.QuarantinedField, &node.Quarantined)
	decodeAttribute(d, protocol.HistoryField, &node.LongTermStorage)
	decodeAttribute(d, protocol.InheritedSizeAttr, &node.InheritedSize)
	decodeAttribute(d, protocol.IslandAttr, &node.Island)
	decodeAttribute(d, protocol.IslandEndedAttr, &node.IslandEnded)
	decodeAttribute(d, protocol.NodeFilesField, &node.Files)
	decodeAttribute(d, protocol.LastCrashField, &node.LastCrash)
	decodeAttribute(d, protocol.LocalFlagsField, &node.LocalFlags)
	decodeAttribute(d, protocol.LoopbackAttr, &node.Loopback)
	decodeAttribute(d, protocol.MachineLocalField, &node.MachineLocal)
	decodeAttribute(d, protocol.MemoryField, &node.Memory)
	decodeAttribute(d, protocol.MinFreeAttr, &node.MinFreeBytes)
	decodeAttribute(d, protocol.PushedConfigField, &node.PushedConfig)
	decodeAttribute(d, protocol.ReceiversField, &node.Receivers)
	decodeAttribute(d, protocol.ReloadErrorField, &node.ReloadError)
	decodeAttribute(d, protocol.ReloadFailedField, &node.ReloadFailed)
	decodeAttribute(d, protocol.RemoteWriteAttr, &node.RemoteWrite)
	decodeAttribute(d, protocol.RepairingAttr, &node.Repairing)
	decodeAttribute(d, protocol.RequirementsAttr, &node.Requirements)
	decodeAttribute(d, protocol.RestartField, &node.Restart)
	decodeAttribute(d, protocol.RolesHashField, &node.RolesHash)
	decodeAttribute(d, protocol.RulerStartedAttr, &node.RulerStarted)
	decodeAttribute(d, protocol.RulesHashAttr, &node.RulesHash)
	decodeAttribute(d, protocol.ScrapingAttr, &node.Scraping)
	decodeAttribute(d, protocol.LocalScrapingAttr, &node.ScrapingLocal)
	decodeAttribute(d, protocol.ScrapeMembersAttr, &node.ScrapeMembers)
	decodeAttribute(d, protocol.ScrapeStateAttr, &node.ScrapeState)
	decodeAttribute(d, protocol.SeriesOffendersAttr, &node.SeriesOffenders)
	decodeAttribute(d, protocol.SettingsAttr, &node.Settings)
	decodeAttribute(d, protocol.SettingsDifferencesField, &node.SettingsDifferences)
	decodeAttribute(d, protocol.SizeCutoffAttr, &node.SizeCutoff)
	decodeAttribute(d, protocol.PurgedAttr, &node.Purged)
	decodeAttribute(d, protocol.SpaceRequestAttr, &node.SpaceRequest)
	decodeAttribute(d, protocol.SnapshotTimeField, &node.SnapshotTime)
	decodeAttribute(d, protocol.TargetsHashAttr, &node.TargetsHash)
	decodeAttribute(d, protocol.WaitingTargetsField, &node.WaitingTargets)
	decodeAttribute(d, protocol.UpgradeUndoWindowAttr, &node.UpgradeUndoWindow)
	node.unknown = d.remaining
	return node, d.warnings
}

// MarshalJSON encodes the unknown attributes at the same level as the fields.
func (n nodeStatus) MarshalJSON() ([]byte, error) {
	type plain nodeStatus
	fields, err := json.Marshal(plain(n))
	if err != nil || len(n.unknown) == 0 {
		return fields, err
	}
	unknown, err := json.Marshal(n.unknown)
	if err != nil {
		return nil, err
	}
	// Join {a} and {b} into {a,b}.
	return append(append(fields[:len(fields)-1], ','), unknown[1:]...), nil
}

// reported is a node attribute or status field that was decoded as a T.
type reported[T any] struct {
	Value T
	raw   json.RawMessage
}

// get returns the zero value if the node does not report the attribute.
func (r *reported[T]) get() (value T) {
	if r == nil {
		return value
	}
	return r.Value
}

// MarshalJSON returns the value as the node sent it. Encoding Value instead would drop any fields
// that a newer version has added to T.
func (r *reported[T]) MarshalJSON() ([]byte, error) { return r.raw, nil }

// attributeDecoder tracks the decoding of one node's attributes.
type attributeDecoder struct {
	set       attribute.Set
	remaining map[string]json.RawMessage // The attributes that have not been decoded yet.
	warnings  []string
}

// decodeAttribute sets *field if the node reports the attribute and it is decodable.
func decodeAttribute[T any](d *attributeDecoder, declared attribute.Declaration[T], field **reported[T]) {
	decodeNamed(d, declared.Name(), field)
}

// decodeNamed is like decodeAttribute, for an attribute whose type encodes itself. T is its encoding.
func decodeNamed[T any](d *attributeDecoder, name string, field **reported[T]) {
	delete(d.remaining, name)
	r := &reported[T]{raw: d.set.Values[name]}
	switch found, err := d.set.Decode(name, &r.Value); {
	case err != nil:
		d.warnings = append(d.warnings, fmt.Sprintf("node %s: %v; check that the nodes run compatible versions", d.set.Node, err))
	case found:
		*field = r
	}
}
