// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import "github.com/deucaliondb/deucalion/history/catalog"

// LongTerm describes how a cluster combines its local samples with long-term storage. A backup
// records it, so that a restore can combine the backup and the bucket in the same way.
type LongTerm struct {
	// Kept is the time from which local storage has all samples of the Mirror blocks.
	Kept int64 `json:"kept"`
	// Blocks are the blocks that the cluster queries, in the encoding of package catalog.
	Blocks []byte `json:"blocks,omitempty"`
	// Deletes are the cluster's own. Inherited are those of earlier clusters that it applies.
	Deletes   []catalog.Mask `json:"deletes,omitempty"`
	Inherited []catalog.Mask `json:"inherited,omitempty"`
	// ConfigFile is the absolute path of the node's --objstore.config-file. The content of that file
	// is never recorded, because it holds credentials.
	ConfigFile string `json:"config_file,omitempty"`
}
