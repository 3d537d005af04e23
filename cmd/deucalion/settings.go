// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// ownSettings returns the replicated settings as this node's flags and configuration file give
// them. They take effect when a majority of the voters has the same.
func (n *node) ownSettings() entry.Settings {
	s := n.config.config().settings()
	s.ReplicaLabels = strings.Join(n.opts.replicaLabels, "\n")
	if s.Bucket = n.opts.objstoreFile != ""; s.Bucket {
		s.BucketRetention = time.Duration(n.opts.objstoreRetention)
	}
	return s
}

// ownRetention returns the local retention that this node is configured with.
func (n *node) ownRetention() cluster.Retention {
	c := n.config.config()
	limits := c.retention(n.opts.dataDir)
	return cluster.Retention{
		Time: limits.time, Size: limits.size,
		Percentage: c.file.StorageConfig.TSDBConfig.Retention.Percentage,
	}
}
