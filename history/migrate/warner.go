// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"fmt"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// warningFormats has the warning of queries for each reason. The argument is the node ID.
var warningFormats = map[string]string{
	reasonPending:   "the result may be incomplete, because node %s has not finished migrating its Prometheus data",
	reasonError:     "the result may be incomplete, because node %s has failed to migrate part of its Prometheus data; see its log",
	reasonRetention: "the result may be incomplete, because the retention is too short for the Prometheus data on node %s; see its log",
}

// Warner tells queries about the samples that the migration of any node has not imported. It reads
// the replicated state, so it also knows the migration of a node that is down. It is safe for
// concurrent use.
type Warner struct {
	cluster *cluster.Node
	fsm     *fsm.FSM

	mu       sync.Mutex
	outdated <-chan struct{}
	byNode   map[string][]missingRange // Replaced, and never modified.
}

// NewWarner returns a Warner for the cluster of n.
func NewWarner(n *cluster.Node, f *fsm.FSM) *Warner {
	w := &Warner{cluster: n, fsm: f}
	w.load()
	return w
}

// recorded returns the missing ranges of each node that has saved a state.
func (w *Warner) recorded() map[string][]missingRange {
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-w.outdated:
		w.load()
	default:
	}
	return w.byNode
}

func (w *Warner) load() {
	w.outdated, w.byNode = w.fsm.Changed(migrations.Prefix()), map[string][]missingRange{}
	// The rest of a state can be large. Its own node reports one that cannot be decoded.
	for _, item := range kv.BindJSONMap[struct{ Missing []missingRange }](kv.Migrations).List(w.fsm) {
		w.byNode[item.ID] = item.Value.Missing
	}
}

// Warnings returns the warnings for a query of the closed range [mint, maxt].
func (w *Warner) Warnings(mint, maxt int64) (texts []string) {
	recorded := w.recorded()
	for id, missing := range recorded {
		for _, m := range missing {
			format, known := warningFormats[m.Reason]
			// Nobody updates the state of a node that was removed.
			if known && m.From <= maxt && mint <= m.To && slices.Contains(w.cluster.Roster.Servers(), id) {
				texts = append(texts, fmt.Sprintf(format, id))
			}
		}
	}
	// A new cluster answers queries before a migration can save its first state.
	for _, m := range w.cluster.Roster.Members() {
		if _, ok := recorded[m.ID]; !ok && progressAttr.Get(m).Reported() {
			texts = append(texts, fmt.Sprintf(warningFormats[reasonPending], m.ID))
		}
	}
	return texts
}

// Wrap returns a queryable that adds the Warnings to the results of its sample queriers.
func (w *Warner) Wrap(source storage.SampleAndChunkQueryable) storage.SampleAndChunkQueryable {
	return warningQueryable{source, w}
}

type warningQueryable struct {
	storage.SampleAndChunkQueryable
	warner *Warner
}

// Querier implements storage.Queryable.
func (s warningQueryable) Querier(mint, maxt int64) (storage.Querier, error) {
	texts := s.warner.Warnings(mint, maxt) // First, because a warning ends only after its import.
	q, err := s.SampleAndChunkQueryable.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return seriesutil.WarnQuerier(q, texts), nil
}
