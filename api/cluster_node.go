// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/capacity"
	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/maintenance"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/cluster/requirement"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/migrate"
	"github.com/deucaliondb/deucalion/history/shipper"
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
	Addresses           *reported[[]string]                     `json:"addresses,omitempty"`
	Migration           *reported[migrate.Progress]             `json:"adopting,omitempty"`
	AlertRelabelingHash *reported[string]                       `json:"alert_relabeling_hash,omitempty"`
	Alertmanagers       *reported[[]string]                     `json:"alertmanagers,omitempty"`
	BlocksBytes         *reported[int64]                        `json:"blocks_bytes,omitempty"`
	Bucket              *reported[bucketCheck]                  `json:"bucket,omitempty"`
	Capacity            *reported[capacity.NodeCapacity]        `json:"capacity,omitempty"`
	CatchUp             *reported[snapshotstore.Progress]       `json:"catch_up,omitempty"`
	ConfigHash          *reported[string]                       `json:"config_hash,omitempty"`
	Configuration       *reported[rollout.Summary]              `json:"configuration,omitempty"`
	ConfigInEffect      *reported[string]                       `json:"configuration_in_effect,omitempty"`
	DefaultWindow       *reported[time.Duration]                `json:"default_out_of_order_window_ns,omitempty"`
	Degraded            *reported[[]health.Condition]           `json:"degraded,omitempty"`
	Digest              *reported[consistency.Status]           `json:"digest,omitempty"`
	DirectoryID         *reported[string]                       `json:"directory_id,omitempty"`
	Elections           *reported[[]peers.Election]             `json:"elections,omitempty"`
	ExternalLabels      *reported[map[string]string]            `json:"external_labels,omitempty"`
	Quarantined         *reported[[]quarantine.QuarantinedWork] `json:"held_back,omitempty"`
	LongTermStorage     *reported[shipper.Status]               `json:"history,omitempty"`
	InheritedSize       *reported[inheritedSize]                `json:"inherited_size,omitempty"`
	Island              *reported[islandState]                  `json:"island,omitempty"`
	IslandEnded         *reported[time.Time]                    `json:"island_ended,omitempty"`
	Files               *reported[config.NodeFilesStatus]       `json:"files,omitempty"`
	LastCrash           *reported[quarantine.InflightCrash]     `json:"last_end,omitempty"`
	LocalFlags          *reported[map[string]string]            `json:"local_flags,omitempty"`
	Loopback            *reported[string]                       `json:"loopback,omitempty"`
	MachineLocal        *reported[map[string][]string]          `json:"machine_local,omitempty"`
	Memory              *reported[memory.Report]                `json:"memory,omitempty"`
	MinFreeBytes        *reported[int64]                        `json:"min_free_bytes,omitempty"`
	PushedConfig        *reported[config.NodeStatus]            `json:"pushed_config,omitempty"`
	Receivers           *reported[[]string]                     `json:"receivers,omitempty"`
	ReloadError         *reported[string]                       `json:"reload_error,omitempty"`
	ReloadFailed        *reported[bool]                         `json:"reload_failed,omitempty"`
	RemoteWrite         *reported[[]remoteWriteEndpoint]        `json:"remote_write,omitempty"`
	Repairing           *reported[bool]                         `json:"repairs,omitempty"`
	Requirements        *reported[requirement.Report]           `json:"requirements,omitempty"`
	Restart             *reported[maintenance.RestartState]     `json:"restart,omitempty"`
	RolesHash           *reported[string]                       `json:"roles_hash,omitempty"`
	RulerStarted        *reported[time.Time]                    `json:"ruler_started,omitempty"`
	RulesHash           *reported[string]                       `json:"rules_hash,omitempty"`
	Scraping            *reported[bool]                         `json:"scrape,omitempty"`
	ScrapingLocal       *reported[bool]                         `json:"scrape_local,omitempty"`
	ScrapeMembers       *reported[scrapeMembers]                `json:"scrape_members,omitempty"`
	ScrapeState         *reported[scrapeState]                  `json:"scrape_state,omitempty"`
	SeriesOffenders     *reported[[]fsm.Offender]               `json:"series_offenders,omitempty"`
	Settings            *reported[settings.Values]              `json:"settings,omitempty"`
	SettingsDifferences *reported[[]settings.Difference]        `json:"settings_differences,omitempty"`
	SizeCutoff          *reported[int64]                        `json:"size_cutoff,omitempty"`
	Purged              *reported[purgeState]                   `json:"purged,omitempty"`
	SpaceRequest        *reported[spaceRequest]                 `json:"space_request,omitempty"`
	SnapshotTime        *reported[time.Time]                    `json:"snapshot_time,omitempty"`
	TargetsHash         *reported[string]                       `json:"targets,omitempty"`
	WaitingTargets      *reported[int64]                        `json:"waiting_targets,omitempty"`
	UpgradeUndoWindow   *reported[time.Duration]                `json:"upgrade_undo_window_ns,omitempty"`

	// unknown holds the attributes that have no field above, such as those of a newer version. They
	// are passed through unchanged.
	unknown map[string]json.RawMessage
}

// The following types mirror attribute types that their packages do not export.
// TestClusterSchemaCoversAttributes keeps them in sync.
type (
	// bucketCheck is the result of a node's latest search for the bucket's owner record.
	bucketCheck struct {
		Token string `json:"token"`
		Found bool   `json:"found"`
	}

	// inheritedSize measures a node's blocks against a size limit that it inherits.
	inheritedSize struct {
		Bytes      int64   `json:"bytes"`
		Percentage float64 `json:"percentage"`
		Cutoff     int64   `json:"size_cutoff"`
		Purged     uint64  `json:"purged"`
	}

	// islandState describes a node's current or latest period in island mode.
	islandState struct {
		Since         time.Time `json:"since,omitzero"`
		Store         bool      `json:"store,omitempty"`
		Newest        time.Time `json:"newest,omitzero"`
		Covers        bool      `json:"covers,omitempty"`
		FailedScrapes int64     `json:"failed_scrapes,omitempty"`
		Oldest        time.Time `json:"oldest,omitzero"`
		MergedFrom    time.Time `json:"merged_from,omitzero"`
		MergeSteps    int64     `json:"merge_steps,omitempty"`
		Unopened      bool      `json:"unopened,omitempty"`
		Changed       time.Time `json:"changed,omitzero"`
	}

	// purgeState describes a node's blocks after it has removed expired samples.
	purgeState struct {
		Index      uint64 `json:"index"`
		SizeCutoff int64  `json:"size_cutoff"`
	}

	// spaceRequest describes the space that a node with a nearly full disk needs.
	spaceRequest struct {
		MaxBytes     int64   `json:"max_bytes"`
		Cutoff       int64   `json:"cutoff"`
		Purged       uint64  `json:"purged"`
		BlockEnds    []int64 `json:"block_ends,omitempty"`
		AboveMinFree bool    `json:"above_min_free,omitempty"`
		LinkedBy     string  `json:"linked_by,omitempty"`
	}

	// scrapeMembers is the committed set of scraping nodes that a node has applied.
	scrapeMembers struct {
		Version uint64         `json:"version"`
		Nodes   []string       `json:"nodes,omitempty"`
		Shares  map[string]int `json:"shares,omitempty"`
	}

	// scrapeState describes the scrapes that a node leaves to other nodes.
	scrapeState struct {
		DeclinedHash string `json:"declined_hash,omitempty"`
		CannotCommit bool   `json:"cannot_commit,omitempty"`
		Backlogged   bool   `json:"backlogged,omitempty"`
		Overloaded   bool   `json:"overloaded,omitempty"`
		Isolated     bool   `json:"isolated,omitempty"`
		JobsHash     string `json:"jobs_hash,omitempty"`
		SourcesHash  string `json:"sources_hash,omitempty"`
		Spreads      bool   `json:"spreads,omitempty"`
	}

	// remoteWriteEndpoint is a remote_write section of a node's configuration.
	remoteWriteEndpoint struct {
		ID          string        `json:"id"`
		Position    string        `json:"position"`
		Timeout     time.Duration `json:"timeout_ns"`
		Relabeling  string        `json:"relabeling,omitempty"`
		LoadedAt    time.Time     `json:"loaded_at,omitzero"`
		Kept        bool          `json:"kept,omitempty"`
		InDoubt     bool          `json:"in_doubt,omitempty"`
		Probe       string        `json:"probe,omitempty"`
		ProbeStatus int           `json:"probe_status,omitempty"`
		LogStart    uint64        `json:"log_start,omitempty"`
	}
)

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
	decodeAttribute(d, "adopting", &node.Migration)
	decodeAttribute(d, "alert_relabeling_hash", &node.AlertRelabelingHash)
	decodeAttribute(d, "addresses", &node.Addresses)
	decodeAttribute(d, "alertmanagers", &node.Alertmanagers)
	decodeAttribute(d, "blocks_bytes", &node.BlocksBytes)
	decodeAttribute(d, "bucket", &node.Bucket)
	decodeAttribute(d, "capacity", &node.Capacity)
	decodeAttribute(d, "catch_up", &node.CatchUp)
	decodeAttribute(d, "config_hash", &node.ConfigHash)
	decodeAttribute(d, "configuration", &node.Configuration)
	decodeAttribute(d, "configuration_in_effect", &node.ConfigInEffect)
	decodeAttribute(d, "default_out_of_order_window_ns", &node.DefaultWindow)
	decodeAttribute(d, "degraded", &node.Degraded)
	decodeAttribute(d, "digest", &node.Digest)
	decodeAttribute(d, "directory_id", &node.DirectoryID)
	decodeAttribute(d, "elections", &node.Elections)
	decodeAttribute(d, "external_labels", &node.ExternalLabels)
	decodeAttribute(d, "held_back", &node.Quarantined)
	decodeAttribute(d, "history", &node.LongTermStorage)
	decodeAttribute(d, "inherited_size", &node.InheritedSize)
	decodeAttribute(d, "island", &node.Island)
	decodeAttribute(d, "island_ended", &node.IslandEnded)
	decodeAttribute(d, "files", &node.Files)
	decodeAttribute(d, "last_end", &node.LastCrash)
	decodeAttribute(d, "local_flags", &node.LocalFlags)
	decodeAttribute(d, "loopback", &node.Loopback)
	decodeAttribute(d, "machine_local", &node.MachineLocal)
	decodeAttribute(d, "memory", &node.Memory)
	decodeAttribute(d, "min_free_bytes", &node.MinFreeBytes)
	decodeAttribute(d, "pushed_config", &node.PushedConfig)
	decodeAttribute(d, "receivers", &node.Receivers)
	decodeAttribute(d, "reload_error", &node.ReloadError)
	decodeAttribute(d, "reload_failed", &node.ReloadFailed)
	decodeAttribute(d, "remote_write", &node.RemoteWrite)
	decodeAttribute(d, "repairs", &node.Repairing)
	decodeAttribute(d, "requirements", &node.Requirements)
	decodeAttribute(d, "restart", &node.Restart)
	decodeAttribute(d, "roles_hash", &node.RolesHash)
	decodeAttribute(d, "ruler_started", &node.RulerStarted)
	decodeAttribute(d, "rules_hash", &node.RulesHash)
	decodeAttribute(d, "scrape", &node.Scraping)
	decodeAttribute(d, "scrape_local", &node.ScrapingLocal)
	decodeAttribute(d, "scrape_members", &node.ScrapeMembers)
	decodeAttribute(d, "scrape_state", &node.ScrapeState)
	decodeAttribute(d, "series_offenders", &node.SeriesOffenders)
	decodeAttribute(d, "settings", &node.Settings)
	decodeAttribute(d, "settings_differences", &node.SettingsDifferences)
	decodeAttribute(d, "size_cutoff", &node.SizeCutoff)
	decodeAttribute(d, "purged", &node.Purged)
	decodeAttribute(d, "space_request", &node.SpaceRequest)
	decodeAttribute(d, "snapshot_time", &node.SnapshotTime)
	decodeAttribute(d, "targets", &node.TargetsHash)
	decodeAttribute(d, "waiting_targets", &node.WaitingTargets)
	decodeAttribute(d, "upgrade_undo_window_ns", &node.UpgradeUndoWindow)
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

// decodeAttribute sets *field if the node reports the named attribute and it is decodable.
func decodeAttribute[T any](d *attributeDecoder, name string, field **reported[T]) {
	delete(d.remaining, name)
	r := &reported[T]{raw: d.set.Values[name]}
	switch found, err := d.set.Decode(name, &r.Value); {
	case err != nil:
		d.warnings = append(d.warnings, fmt.Sprintf("node %s: %v; check that the nodes run compatible versions", d.set.Node, err))
	case found:
		*field = r
	}
}
