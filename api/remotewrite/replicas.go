// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
)

// batch collects the data of a request and commits it. It is an *fsm.Batch or a *replicaBatch.
type batch interface {
	sink
	NewestTime() int64
	IgnoreDenyRules()
	SetWriteOptions(o entry.WriteOptions)
	OfferToWait(s entry.Schedule)
	Commit(ctx context.Context, p fsm.Proposer) (fsm.Outcome, error)
	Release()
}

// newBatch returns an empty batch. If replica labels are configured for HA deduplication, the batch
// strips them from each series.
func (h *Handler) newBatch() batch {
	first := h.cfg.FSM.NewBatch()
	names := h.cfg.FSM.Settings().ReplicaLabelNames()
	if len(names) == 0 {
		return first
	}
	return &replicaBatch{fsm: h.cfg.FSM, labelNames: names, Batch: first, first: first}
}

// replicaBatch strips the replica labels from each series and sorts the series into one fsm.Batch
// per replica. A request normally comes from a single replica, but a proxy may have merged the
// requests of several.
type replicaBatch struct {
	*fsm.Batch // batch of the current series

	fsm        *fsm.FSM
	offer      *entry.Schedule // argument of OfferToWait, or nil
	labelNames []string        // names of the replica labels
	first      *fsm.Batch      // the only batch that receives the symbol table
	replicas   []string        // replica names, parallel to batches
	batches    []*fsm.Batch

	symbols        [][]byte
	isReplicaLabel []bool // for each symbol, whether it is in labelNames
	key            []byte
	refs           []byte
	replica        []byte // replica name of the current series
	lastField      []byte // encoded replica label of the last series, if it had exactly one
	lastPair       []byte // references of the replica label that selects first, or nil
	lastStripped   int    // number of replica labels in the last series
}

// selectBatch makes the batch for b.replica the current one, and creates it if necessary.
func (b *replicaBatch) selectBatch() {
	i := slices.IndexFunc(b.replicas, func(name string) bool { return name == string(b.replica) })
	if i < 0 {
		i = len(b.replicas)
		next := b.first
		if i > 0 {
			next = b.fsm.NewBatch()
		}
		next.SetReplica(string(b.replica))
		b.replicas, b.batches = append(b.replicas, string(b.replica)), append(b.batches, next)
	}
	b.Batch = b.batches[i]
}

// stripLabel reports whether name is a replica label, and if so adds value to the replica name. The
// values of several replica labels are joined in label order.
func (b *replicaBatch) stripLabel(name, value []byte) bool {
	if !slices.ContainsFunc(b.labelNames, func(n string) bool { return n == string(name) }) {
		return false
	}
	b.replica = appendReplicaValue(b.replica, value)
	return true
}

// appendReplicaValue appends a label value to a replica name.
func appendReplicaValue(name, value []byte) []byte {
	if len(name) > 0 && len(value) > 0 {
		name = append(name, '/')
	}
	return append(name, value...)
}

func (b *replicaBatch) SeriesByKey(key []byte) bool {
	b.key, b.replica, b.lastField, b.lastStripped = b.key[:0], b.replica[:0], b.lastField[:0], 0
	_ = eachLabel(key, func(name, value []byte) { // The decoder reports malformed keys.
		if !b.stripLabel(name, value) {
			b.key = seriestable.AppendKey(b.key, name, value)
			return
		}
		b.lastField = seriestable.AppendKey(b.lastField[:0], name, value)
		b.lastStripped++
	})
	b.selectBatch()
	return b.Batch.SeriesByKey(b.key)
}

func (b *replicaBatch) Symbol(text []byte) {
	b.symbols = append(b.symbols, text)
	b.isReplicaLabel = append(b.isReplicaLabel, slices.ContainsFunc(b.labelNames, func(n string) bool { return n == string(text) }))
	b.first.Symbol(text)
}

// SeriesByPrefix is the fast path for a series with the same single replica label as the previous
// one, which is the common case. It cuts out that label without parsing the others.
func (b *replicaBatch) SeriesByPrefix(raw []byte) int {
	if b.lastStripped != 1 || len(b.labelNames) > 1 {
		return 0
	}
	at := 0
	for !bytes.HasPrefix(raw[at:], b.lastField) {
		if len(raw) < at+2 || raw[at] != 0x0a || raw[at+1] >= 0x80 || len(raw) < at+2+int(raw[at+1]) {
			return 0 // End of the labels, or a label with a multi-byte length.
		}
		at += 2 + int(raw[at+1])
	}
	b.key = append(append(b.key[:0], raw[:at]...), raw[at+len(b.lastField):]...)
	if n := b.Batch.SeriesByPrefix(b.key); n >= at {
		return n + len(b.lastField)
	}
	return 0
}

func (b *replicaBatch) SeriesBySymbols(packed []byte) bool {
	if at := indexOfPair(packed, b.lastPair); at >= 0 { // As in SeriesByPrefix.
		b.refs = append(append(b.refs[:0], packed[:at]...), packed[at+len(b.lastPair):]...)
		b.Batch = b.first
		return b.first.SeriesBySymbols(b.refs)
	}
	b.refs, b.lastPair = b.refs[:0], nil
	var pair []byte // The replica label, if there is exactly one.
	replica := b.replica[:0]
	from := 0 // start of the bytes not yet copied
	for at := 0; at < len(packed); {
		name, n := varint(packed[at:])
		value, m := varint(packed[at+max(n, 0):])
		if n <= 0 || m <= 0 || max(name, value) >= uint64(len(b.symbols)) {
			return false
		}
		if b.isReplicaLabel[name] {
			if pair = nil; from == 0 {
				pair = packed[at : at+n+m]
			}
			b.refs = append(b.refs, packed[from:at]...)
			from = at + n + m
			replica = appendReplicaValue(replica, b.symbols[value])
		}
		at += n + m
	}
	b.refs, b.replica = append(b.refs, packed[from:]...), replica
	b.selectBatch()
	if b.Batch != b.first {
		return false
	}
	if len(b.labelNames) == 1 {
		b.lastPair = pair
	}
	return b.Batch.SeriesBySymbols(b.refs)
}

// indexOfPair returns the offset of a pair of varints among the pairs in packed, or -1.
func indexOfPair(packed, pair []byte) int {
	if len(pair) == 0 {
		return -1
	}
	at := bytes.Index(packed, pair)
	if at <= 0 {
		return at
	}
	continued := 0 // Bytes that do not end a varint.
	for _, c := range packed[:at] {
		continued += int(c >> 7)
	}
	if packed[at-1] >= 0x80 || (at-continued)%2 != 0 {
		return -1
	}
	return at
}

// varint is binary.Uvarint with a fast path for one-byte values.
func varint(b []byte) (uint64, int) {
	if v, n := oneByte(b); n > 0 {
		return v, n
	}
	return binary.Uvarint(b)
}

func (b *replicaBatch) Series(ls labels.Labels) {
	b.replica = b.replica[:0]
	left := labels.NewBuilder(ls)
	ls.Range(func(l labels.Label) {
		if b.stripLabel([]byte(l.Name), []byte(l.Value)) {
			left.Del(l.Name)
		}
	})
	b.selectBatch()
	b.Batch.Series(left.Labels())
}

// OfferToWait implements batch. The offer also covers the batches that are added later.
func (b *replicaBatch) OfferToWait(s entry.Schedule) {
	b.first.OfferToWait(s)
	b.offer = &s
}

// Commit implements batch. After an error, the sender should retry the whole request.
func (b *replicaBatch) Commit(ctx context.Context, p fsm.Proposer) (all fsm.Outcome, err error) {
	if len(b.batches) == 0 { // The request has only metadata.
		return b.first.Commit(ctx, p)
	}
	for _, x := range b.batches { // Commit sequentially, in the order of the request.
		if b.offer != nil {
			x.OfferToWait(*b.offer)
		}
		out, err := x.Commit(ctx, p)
		if err != nil {
			return all, err
		}
		all.Join(out)
	}
	return all, nil
}

// Release implements batch.
func (b *replicaBatch) Release() {
	if len(b.batches) == 0 {
		b.first.Release()
	}
	for _, x := range b.batches {
		x.Release()
	}
}
