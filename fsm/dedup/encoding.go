// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"errors"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// A snapshot stores the tracker as a list of batches. A batch is a sequence of families, each after
// a 1 byte, then a 0 byte, and then an append entry with the held samples that are histograms or
// have a start timestamp. The refs in that entry count those samples within the batch. The
// consistency check hashes the batches, so equal states must have equal encodings.

// batchBytes is the size from which a new batch is started.
const batchBytes = 64 << 10

var errCorrupt = errors.New("inconsistent HA deduplication state")

type encoder struct {
	encoding.Encbuf
	full entry.Append
	refs chunks.HeadSeriesRef
	view familyView
}

// Encode returns the state of t. It must be called from the apply goroutine, and needs no lock.
func (t *Tracker) Encode() (batches [][]byte) {
	var e encoder
	flush := func() {
		if e.Len() > 0 {
			e.PutByte(0)
			batches = append(batches, slices.Concat(e.B, e.full.Encode()))
			e = encoder{Encbuf: encoding.Encbuf{B: e.B[:0]}}
		}
	}
	for _, f := range t.families {
		if len(f.members) == 0 {
			continue
		}
		e.PutByte(1)
		e.putFamily(e.view.ofFamily(f.family))
		if e.Len() >= batchBytes {
			flush()
		}
	}
	flush()
	return batches
}

func (e *encoder) putAll(values ...uint32) {
	for _, v := range values {
		e.PutUvarint32(v)
	}
}

func bits(flags ...bool) (out uint32) {
	for i, set := range flags {
		if set {
			out |= 1 << i
		}
	}
	return out
}

// putFamily encodes timestamps relative to f.storedTo. The subtraction may overflow, which the
// addition in the decoder undoes.
func (e *encoder) putFamily(f *family) {
	e.PutVarint64(f.storedTo)
	e.PutVarint64(f.epochStart - f.storedTo)
	e.PutVarint64(f.gaplessSince - f.storedTo)
	e.putAll(uint32(f.elected), f.every, f.touched, uint32(f.idle), bits(f.down, f.aligned, f.justElected, f.joinable, f.unconfirmedDrop))
	e.PutUvarint(len(f.replicas))
	for _, r := range f.replicas {
		e.PutVarint64(r.newest - f.storedTo)
		e.putAll(uint32(r.id), r.distance, r.lag, uint32(r.quality), bits(r.overlaps))
	}
	e.PutUvarint(len(f.pastEpochs()))
	for _, x := range f.pastEpochs() {
		e.PutVarint64(x.from - f.storedTo)
		e.PutVarint64(x.to - f.storedTo)
		e.putAll(uint32(x.by))
	}
	e.PutUvarint(len(f.members))
	for _, m := range f.members {
		e.putMember(e.view.ofMember(m), f.storedTo)
	}
}

func (e *encoder) putMember(m *Member, storedTo int64) {
	if e.PutUvarint64(m.ID); m.ID == 0 {
		record.EncodeLabels(&e.Encbuf, m.Labels)
	}
	e.PutVarint64(m.lastT - storedTo)
	e.PutBEFloat64(m.lastV)
	e.putAll(uint32(m.source), uint32(m.fallback), uint32(m.presence-presenceAfterSkip), uint32(m.sinceFall), uint32(m.rises))
	e.PutUvarint(len(m.held))
	for _, h := range m.held {
		e.PutVarint64(h.t - storedTo)
		e.PutBEFloat64(h.v)
		e.putAll(uint32(h.by), uint32(h.quality), bits(h.stale, h.fell, h.full != nil))
		if h.full != nil {
			e.full.Known.Add(e.refs, *h.full)
			e.refs++
		}
	}
}

type decoder struct {
	encoding.Decbuf
	t      *Tracker
	series func(id uint64) (labels.Labels, bool)
	attach func(*Member)
	full   []*heldSample
}

// Decode adds a batch from Encode to t. series returns the labels of a series ID, and attach is
// called for each member that has an ID.
func (t *Tracker) Decode(batch []byte, series func(id uint64) (labels.Labels, bool), attach func(*Member)) error {
	d := decoder{Decbuf: encoding.Decbuf{B: batch}, t: t, series: series, attach: attach}
	for d.Byte() == 1 && d.Err() == nil {
		d.family()
	}
	if d.Err() != nil {
		return d.Err()
	}
	_, payload, err := entry.Open(d.B)
	if err != nil {
		return err
	}
	var full entry.Append
	if err := full.Decode(payload); err != nil {
		return err
	}
	for ref, x := range full.Known.All() {
		if uint64(ref) >= uint64(len(d.full)) {
			return errCorrupt
		}
		d.full[ref].full = new(x)
		t.effects.bytes += d.full[ref].extraBytes()
	}
	t.finish()
	return nil
}

func (d *decoder) replicaID() Replica { return Replica(d.Uvarint32()) }

// length reads the length of a list, each of whose elements takes at least one byte.
func (d *decoder) length() int {
	n := d.Uvarint64()
	if d.Err() == nil && n > uint64(d.Len()) {
		d.E = errCorrupt
	}
	if d.Err() != nil {
		return 0
	}
	return int(n)
}

func (d *decoder) family() {
	f := &family{steady: new(steadyFamily), storedTo: d.Varint64()}
	f.epochStart, f.gaplessSince = f.storedTo+d.Varint64(), f.storedTo+d.Varint64()
	f.elected, f.every, f.touched, f.idle = d.replicaID(), d.Uvarint32(), d.Uvarint32(), uint8(d.Uvarint32())
	b := d.Uvarint32()
	f.flags = flags{down: b&1 != 0, aligned: b&2 != 0, justElected: b&4 != 0, joinable: b&8 != 0, unconfirmedDrop: b&16 != 0}
	f.replicas = make([]replica, d.length())
	for i := range f.replicas {
		r := &f.replicas[i]
		r.newest, r.id, r.distance, r.lag = f.storedTo+d.Varint64(), d.replicaID(), d.Uvarint32(), d.Uvarint32()
		r.quality, r.overlaps = quality(d.Uvarint32()), d.Uvarint32() != 0
	}
	d.t.effects.bytes += int64(len(f.replicas)) * replicaBytes
	epochs := make([]epoch, d.length())
	for i := range epochs {
		epochs[i] = epoch{f.storedTo + d.Varint64(), f.storedTo + d.Varint64(), d.replicaID()}
	}
	f.setEpochs(epochs, &d.t.effects)
	for n := d.length(); n > 0 && d.Err() == nil; n-- {
		d.member(f)
	}
	if d.Err() == nil && f.replica(f.elected) == nil {
		d.E = errCorrupt
	}
}

func (d *decoder) member(f *family) {
	var ls labels.Labels
	id, ok := d.Uvarint64(), true
	if id == 0 {
		dec := record.NewDecoder(nil, nil)
		ls = dec.DecodeLabels(&d.Decbuf)
	} else if ls, ok = d.series(id); !ok {
		d.E = errCorrupt
		return
	}
	m := newMember(ls, id, f.storedTo+d.Varint64())
	m.lastV, m.source, m.fallback = d.Be64Float64(), d.replicaID(), d.replicaID()
	m.presence, m.sinceFall, m.rises = int8(d.Uvarint32())+presenceAfterSkip, uint8(d.Uvarint32()), uint8(d.Uvarint32())
	m.held = make([]heldSample, d.length())
	for i := range m.held {
		h := &m.held[i]
		h.t, h.v, h.by, h.quality = f.storedTo+d.Varint64(), d.Be64Float64(), d.replicaID(), quality(d.Uvarint32())
		b := d.Uvarint32()
		if h.stale, h.fell = b&1 != 0, b&2 != 0; b&4 != 0 {
			d.full = append(d.full, h)
		}
	}
	d.t.effects.bytes += int64(len(m.held)) * heldBytes
	if len(f.members) == 0 {
		d.t.addFamily(f, ls)
	}
	d.t.addMember(f, m)
	if id != 0 {
		d.attach(m)
	}
}
