// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"time"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/internal/memory"
)

// The process and the health of a node.
var (
	// DegradedField lists the conditions of a node in the order of health.Reasons. It is not
	// reported by a healthy node.
	DegradedField = newStatusField[[]health.Condition]("degraded")

	// ElectionsField lists the latest leader changes that a node has observed.
	ElectionsField = newStatusField[[]Election]("elections")

	// MemoryField describes how a node uses its memory.
	MemoryField = newStatusField[memory.Report]("memory")

	// UpgradeUndoWindowAttr is a node's cluster.Config.UpgradeUndoWindow.
	UpgradeUndoWindowAttr = newAttribute[time.Duration]("upgrade_undo_window_ns")

	// ConfirmUpgradeCall makes the leader end the undo window, and raise the log format level.
	ConfirmUpgradeCall = newCall[AdminRequest, UpgradeConfirmation]("confirm-upgrade")
)

// Restarts, which cluster/maintenance coordinates.
var (
	// RepairingAttr is present while a node is about to restart for a repair.
	RepairingAttr = newAttribute[bool]("repairs")

	// RestartField describes the process of a node for a rolling restart.
	RestartField = newStatusField[RestartState]("restart")

	// RestartPath asks a node to restart the process that the parameter run identifies.
	RestartPath = newPath("/restart", "parameter run", "a status code, with the reason for a refusal")
)

// Election is a leader change as observed by one node.
type Election struct {
	Time   time.Time `json:"time"`
	Term   uint64    `json:"term"`
	Leader string    `json:"leader"` // A node ID, or "" if the node lost contact with the leader.
}

// RestartState describes the process of a node.
type RestartState struct {
	// Run differs between the processes of a node.
	Run string `json:"run"`
	// Starting is set until the node has started all its components.
	Starting bool `json:"starting,omitempty"`
	// NotReady is the reason that the node is not ready, if any.
	NotReady string `json:"not_ready,omitempty"`
	// Announced is set while the node checks whether it may restart, and from then on if it may.
	Announced bool `json:"announced,omitempty"`
	// Stopping is set once it is certain that the process ends.
	Stopping bool `json:"stopping,omitempty"`
	// InPlace is a copy of maintenance.RestartProcess.InPlace.
	InPlace bool `json:"in_place,omitempty"`
}

// UpgradeConfirmation is the response of ConfirmUpgradeCall.
type UpgradeConfirmation struct {
	Level  uint32 `json:"level"`  // The cluster's log format level.
	Raised bool   `json:"raised"` // False if the cluster already had that level.
	Index  uint64 `json:"index"`  // A log index at which the level is in effect.
}
