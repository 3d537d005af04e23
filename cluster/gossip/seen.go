// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"encoding/json"
	"errors"
	"maps"
	"os"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// SeenFile is the name of the file that ReadSeen reads.
const SeenFile = "seen.json"

// ReadSeen returns the last known addresses of the members of the Raft configuration, by ID. They
// let a node find its peers when it restarts at a new address without --cluster.peer, as is common
// for the first node of a cluster. The peers cannot find it in that case.
//
// The map is never nil, even on error, because the file is only a hint.
func ReadSeen(file string) (map[string]string, error) {
	seen := make(map[string]string)
	b, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		return seen, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &seen)
	}
	if err != nil || seen == nil {
		seen = make(map[string]string)
	}
	return seen, err
}

// persistSeen writes the members' addresses to the file if they differ from written, and returns
// the file's contents.
func (g *Gossip) persistSeen(written map[string]string) map[string]string {
	members := make(map[string]string)
	for _, id := range g.config.Members() {
		if a := g.Address(id); a != "" && id != g.config.ID {
			members[id] = a
		}
	}
	if len(members) == 0 || maps.Equal(members, written) {
		return written
	}
	b, err := json.Marshal(members)
	if err == nil {
		err = durable.ReplaceFile(g.config.SeenFile, b)
	}
	if err != nil {
		if g.limit.Allow("seen") {
			g.config.Logger.Warn("Failed to persist peer addresses", "err", err)
		}
		return written
	}
	return members
}
