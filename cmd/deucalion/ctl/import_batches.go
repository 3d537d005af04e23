// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"cmp"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/storage/blockdedup"
)

// importLimit is the size of one request of the import command.
var importLimit = backup.BatchSize{Count: imports.MaxBlocks, Bytes: imports.BatchBytes}

// importBlock is a block that the import command sends.
type importBlock struct {
	dir      string
	position int // Of two overlapping blocks, the one with the lower position wins.
	meta     imports.Meta
}

func readImportBlocks(dirs []string) []importBlock {
	all := make([]importBlock, len(dirs))
	for i, dir := range dirs {
		all[i] = importBlock{dir: dir, position: i, meta: imports.ReadMeta(dir)}
	}
	return all
}

func sizeOfBlocks(blocks []importBlock) (total backup.BatchSize) {
	for _, b := range blocks {
		total = total.Add(backup.BatchSize{Count: 1, Bytes: b.meta.Bytes})
	}
	return total
}

// splitImport divides blocks into batches that have the same effect as a single import.
//
// The HA replicas follow each other in the order in which the server sorts them, so that the same
// replica takes precedence at all times. The overlapping blocks of one replica stay together, because
// the server would otherwise take out-of-order samples for those of a second replica.
func splitImport(blocks []importBlock, replicaLabels []string, limit backup.BatchSize) (batches [][]importBlock) {
	names := slices.Concat(blockdedup.CommonLabels, replicaLabels)
	byReplica := map[string][]importBlock{}
	for _, b := range blocks {
		replica := ""
		ls := labels.FromMap(b.meta.Thanos.Labels).MatchLabels(true, names...)
		if !ls.IsEmpty() {
			replica = ls.String()
		}
		byReplica[replica] = append(byReplica[replica], b)
	}
	byTime := func(a, b importBlock) int { return cmp.Compare(a.meta.MinTime, b.meta.MinTime) }
	byPosition := func(a, b importBlock) int { return cmp.Compare(a.position, b.position) }
	timeRange := func(b importBlock) (mint, maxt int64) { return b.meta.MinTime, b.meta.MaxTime - 1 }
	var groups [][]importBlock
	for _, replica := range slices.Sorted(maps.Keys(byReplica)) {
		slices.SortStableFunc(byReplica[replica], byTime)
		for _, group := range backup.Overlapping(byReplica[replica], timeRange) {
			slices.SortFunc(group, byPosition)
			groups = slices.AppendSeq(groups, slices.Chunk(group, limit.Count))
		}
	}
	for _, some := range backup.SplitBatches(groups, limit, sizeOfBlocks) {
		joined := slices.Concat(some...)
		slices.SortFunc(joined, byPosition)
		batches = append(batches, joined)
	}
	return batches
}
