// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"time"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

// defaultWindow applies if the configuration has no out_of_order_time_window. Unlike Prometheus, a
// cluster needs a window, because the requests that wait for a new leader overtake each other. One
// hour is how far a sample may lag in any case, so it delays no upload.
const defaultWindow = time.Hour

var (
	// defaultWindowAttr is missing on the nodes of release 0.8.0, whose default is 0.
	defaultWindowAttr = attribute.NewKey[time.Duration]("default_out_of_order_window_ns")
	// windowVoteAttr reads the window from the settings that package cluster publishes.
	windowVoteAttr = attribute.NewKey[struct {
		Window time.Duration `json:"out_of_order_window_ns"`
	}]("settings")
)

// defaultWindowAmong returns the window for which a node votes if its configuration has none, given
// the reports of the other members. It follows a node of release 0.8.0 that has no window. Otherwise
// nodes with the same file would differ throughout an upgrade or its undo, which raises an alert and
// fails every push of the configuration.
func defaultWindowAmong(others map[string]peers.Report) time.Duration {
	for _, r := range others {
		hasOldDefault := defaultWindowAttr.Get(r).State == attribute.NotReported
		vote := windowVoteAttr.Get(r)
		if hasOldDefault && vote.State == attribute.Present && vote.Value.Window == 0 {
			return 0
		}
	}
	return defaultWindow
}
