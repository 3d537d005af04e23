// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// turnCallTimeout limits one protocol.ImportTurnCall.
	turnCallTimeout = 3 * time.Second
	// turnBackoff is the mean pause between two attempts to acquire the turn.
	turnBackoff = 250 * time.Millisecond
)

// acquireTurn waits until no other node runs an import that deduplicates, and then applies all
// committed entries. Two such imports at once would not see each other's samples. The turn ends
// with the import.
//
// A node sets its claim before it reads those of the others, so at most one of two nodes finds no
// other claim. A node that does not respond is ignored: the worst outcome is that the samples of
// two replicas are both kept.
func (m *Importer) acquireTurn(ctx context.Context, id string) error {
	step := progress.Begin(ctx, "Waiting for the import on another node", 0, progress.Percent)
	defer step.End()
	for attempt := 0; ; attempt++ {
		m.claimed.Store(true)
		other := m.otherClaim(ctx)
		if other == "" {
			_, err := m.catchUp(ctx)
			return err
		}
		m.claimed.Store(false)
		step.Add(1) // The other import ends by itself if it stalls.
		if attempt == 0 {
			m.logger.Info("Waiting for the import on another node to finish", "id", id, "node", other)
		}
		// The import ID is random, so two nodes that collide pause for different times.
		jitter := crc32.ChecksumIEEE(fmt.Append(nil, attempt, id))
		timeutil.Sleep(ctx, turnBackoff/2+time.Duration(jitter)%turnBackoff)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
}

// otherClaim returns the ID of another node that claims the turn, or "".
func (m *Importer) otherClaim(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, turnCallTimeout)
	defer cancel()
	ids := m.cluster.Roster.Servers()
	claims, _ := peers.AskAll(ids, func(id string) (bool, error) {
		if id == m.cluster.ID() || !m.cluster.Roster.Alive(id) {
			return false, nil
		}
		return protocol.ImportTurnCall.Do(ctx, m.cluster.RPC, id, struct{}{})
	})
	if i := slices.Index(claims, true); i >= 0 {
		return ids[i]
	}
	return ""
}

func (m *Importer) handleTurn(context.Context, struct{}) (bool, error) { return m.claimed.Load(), nil }
