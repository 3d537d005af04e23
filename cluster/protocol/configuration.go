// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/cluster/rollout"
)

// The cluster-wide settings, on which the nodes vote in cluster/settings.
var (
	// SettingsAttr holds the settings in a node's own flags and files.
	SettingsAttr = newAttribute[Settings]("settings")

	// ExternalLabelsAttr holds the external labels in a node's own files.
	ExternalLabelsAttr = newAttribute[labels.Labels]("external_labels")

	// DirectoryAttr distinguishes a wiped node from the earlier node with its ID.
	DirectoryAttr = newAttribute[string]("directory_id")

	// DefaultWindowAttr is a node's default out-of-order window. It is an attribute because 0.9.0
	// takes a peer without it for an older release, and would adopt that peer's window of 0.
	DefaultWindowAttr = newAttribute[time.Duration]("default_out_of_order_window_ns")

	// SettingsDifferencesField lists the settings in which a node differs from the cluster.
	SettingsDifferencesField = newStatusField[[]SettingDifference]("settings_differences")

	// LocalFlagsField holds, by name, the flags that should be equal on all nodes although each node
	// uses its own value.
	LocalFlagsField = newStatusField[map[string]string]("local_flags")

	// ReloadCall makes the leader commit the settings now. It returns a log index at which they are in
	// effect.
	ReloadCall = newCall[AdminRequest, uint64]("reload")
)

// The rollout of jobs and rules, on which the nodes agree by the rules of cluster/rollout.
var (
	// ConfigAttr identifies the report that ConfigCall returns, which may be too large for an
	// attribute.
	ConfigAttr = newAttribute[rollout.Summary]("configuration")

	// ConfigCall returns the hashes of a node's configuration.
	ConfigCall = newCall[struct{}, rollout.Report]("configuration")

	// ConfigInEffectField identifies the agreed configuration that the node has applied.
	ConfigInEffectField = newStatusField[string]("configuration_in_effect")

	// MachineLocalField lists the items of the configuration that each node applies for itself, so
	// that the status of a rollout does not wait for the nodes to agree on them.
	MachineLocalField = newStatusField[map[rollout.Section][]string]("machine_local")
)

// The files that a node has loaded.
var (
	// ConfigHashField is the hash of a node's configuration.
	ConfigHashField = newStatusField[string]("config_hash")

	// ReloadFailedField keeps a rollout from looking complete when every node has rejected the new
	// files.
	ReloadFailedField = newStatusField[bool]("reload_failed")

	// ReloadErrorField is the error of a node's latest reload.
	ReloadErrorField = newStatusField[string]("reload_error")

	// NodeFilesField is reported by a node that has nodefiles.ArgsFile.
	NodeFilesField = newStatusField[nodefiles.Status]("files")

	// RolesHashField is reported by a node that has a roles file.
	RolesHashField = newStatusField[string]("roles_hash")
)

// The pushed configuration.
var (
	// PushedConfigField is reported by the nodes that run with --config.source=cluster.
	PushedConfigField = newStatusField[config.NodeStatus]("pushed_config")

	// ConfigCheckCall asks a node whether it could load the files.
	ConfigCheckCall = newCall[config.Bundle, PushVerdict]("config-check")

	// ConfigCommitCall makes the leader store a version.
	ConfigCommitCall = newCall[ConfigCommitRequest, ConfigCommitResponse]("config-commit")

	// ConfigLoadCall returns the result of a node's attempt to load the current version.
	ConfigLoadCall = newCall[ConfigLoadRequest, config.NodeResult]("config-load")
)

// The receivers and protections of a node.
var (
	// RequirementsAttr is a node's input to the decisions of cluster/requirement.
	RequirementsAttr = newAttribute[Requirements]("requirements")

	// ReceiversField lists the protocols that a node accepts.
	ReceiversField = newStatusField[[]string]("receivers")
)

// Settings holds the cluster-wide settings as configured by one node's flags and configuration file.
// A retention of 0 means no limit.
type Settings struct {
	RetentionTime       time.Duration `json:"retention_time_ns"`
	RetentionSize       int64         `json:"retention_size_bytes"`
	RetentionPercentage float64       `json:"retention_percentage,omitzero"`
	RetentionPolicy     string        `json:"retention_policy,omitempty"`
	Bucket              bool          `json:"bucket"`
	BucketRetention     time.Duration `json:"bucket_retention_ns"`
	OutOfOrderWindow    time.Duration `json:"out_of_order_window_ns"`
	MaxExemplars        int64         `json:"max_exemplars"`
	ReplicaLabels       []string      `json:"replica_labels,omitempty"`
	// DefaultRule and BucketDefaultRule are the time of the policy's default rule, if a long rule
	// has extended RetentionTime or BucketRetention. They keep nodes with different flags apart.
	DefaultRule       time.Duration `json:"default_rule_ns,omitzero"`
	BucketDefaultRule time.Duration `json:"bucket_default_rule_ns,omitzero"`
	// UndoWindow is the argument of expiry.UndoWindowOf.
	UndoWindow time.Duration `json:"undo_window_ns,omitzero"`
	// ExemplarCapacity is the number of exemplars that fit in the node's memory. 0 means no limit.
	ExemplarCapacity int64 `json:"exemplar_capacity,omitzero"`
}

// SettingDifference is a setting whose value on a node is not the one in effect. The values are
// formatted for operators.
type SettingDifference struct {
	Setting  string `json:"setting"`
	Value    string `json:"value"`
	InEffect string `json:"in_effect"`
	// InheritedFrom lists the voters that have the value in effect, if the node has no vote on it.
	InheritedFrom []string `json:"inherited_from,omitempty"`
}

// Requirements lists the IDs of the features that a node has, lacks and requires.
type Requirements struct {
	On       []string `json:"on,omitempty"`
	Off      []string `json:"off,omitempty"`
	Required []string `json:"required,omitempty"`
	// Uninformed is set from a start without data until the node has caught up.
	Uninformed bool `json:"uninformed,omitempty"`
}

// PushVerdict is the result of one node's check.
type PushVerdict struct {
	// Rejection says what is wrong with the bundle.
	Rejection string `json:"rejection,omitempty"`
	// Unchecked says why the node could not check the bundle.
	Unchecked string   `json:"unchecked,omitempty"`
	Warnings  []string `json:"warnings,omitempty"`
}

// ConfigCommitRequest is an operator's push, with the name of the operator.
type ConfigCommitRequest struct {
	Request config.Request `json:"request"`
	User    string         `json:"user"`
}

// ConfigCommitResponse is the response of ConfigCommitCall.
type ConfigCommitResponse struct {
	Version   config.Version `json:"version"`
	Unchanged bool           `json:"unchanged"`
	Index     uint64         `json:"index"` // A log index at which Version is stored.
	// Conflict is the text of a config.ErrConflict, after that error's own text.
	Conflict string `json:"conflict,omitempty"`
}

// ConfigLoadRequest is the request of ConfigLoadCall.
type ConfigLoadRequest struct {
	Index  uint64 `json:"index"`
	Settle bool   `json:"settle"`
}
