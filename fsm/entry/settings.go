// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
)

// Settings are the parameters that must be the same on all nodes, regardless of their configuration
// files. A settings entry replaces all of them.
type Settings struct {
	// OutOfOrderWindow is how far an out-of-order sample may lag behind the newest sample of any
	// series, like Prometheus's storage.tsdb.out_of_order_time_window. Zero rejects all
	// out-of-order samples. The resolution is 1ms.
	OutOfOrderWindow time.Duration `json:"out_of_order_window_ns"`
	// WindowWidenedFrom is the configured window while OutOfOrderWindow is wider because of an outage,
	// and 0 otherwise. Apply ignores it, and so do digests.
	WindowWidenedFrom time.Duration `json:"window_widened_from_ns,omitzero"`
	// MaxExemplars limits the total number of stored exemplars. Zero disables exemplar storage.
	MaxExemplars int64 `json:"max_exemplars"`
	// ClusterID is chosen at random by the first leader and never changes.
	ClusterID string `json:"cluster_id"`
	// MinVersion is the log format level that the cluster uses. Every member must support it. See
	// Level.
	MinVersion uint32 `json:"min_version"`
	// ExternalLabels are the global.external_labels in effect.
	ExternalLabels labels.Labels `json:"external_labels,omitzero"`
	// ManyMachines is set permanently once the nodes run on more than one host. From then on, the
	// series of localhost targets identify the host.
	ManyMachines bool `json:"many_machines,omitzero"`
	// ReplicaLabels is a newline-separated list of the label names that distinguish the replicas of
	// an HA pair.
	ReplicaLabels string `json:"replica_labels,omitzero"`
	// Bucket reports whether the cluster keeps its history in object storage.
	Bucket bool `json:"bucket,omitzero"`
	// BucketRetention is the age at which a majority of all voters would expire blocks in object
	// storage. 0 keeps them permanently.
	BucketRetention time.Duration `json:"bucket_retention_ns,omitzero"`
}

// ConfiguredWindow returns the out-of-order window without the allowance for an outage.
func (s Settings) ConfiguredWindow() time.Duration {
	return cmp.Or(s.WindowWidenedFrom, s.OutOfOrderWindow)
}

// ReplicaLabelNames returns the names of the replica labels, which proposers remove from incoming
// series because they only identify the sending replica.
func (s Settings) ReplicaLabelNames() []string {
	if s.ReplicaLabels == "" {
		return nil
	}
	return strings.Split(s.ReplicaLabels, "\n")
}

// EncodeSettings returns the entry for s. The payload is JSON, because settings entries are rare
// and new versions add fields.
func EncodeSettings(s Settings) []byte {
	b, err := json.Marshal(s)
	if err != nil {
		panic(fmt.Sprintf("encode settings: %v", err))
	}
	return seal(append(newEntry(KindSettings), b...))
}

func decodeSettings(p []byte) (Settings, error) {
	var s Settings
	if err := json.Unmarshal(p, &s); err != nil {
		return Settings{}, fmt.Errorf("%w: settings: %w", ErrFormat, err)
	}
	if s.OutOfOrderWindow < 0 || s.MaxExemplars < 0 {
		return Settings{}, fmt.Errorf("%w: negative settings", ErrFormat)
	}
	return s, nil
}
