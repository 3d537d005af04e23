// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/fsm/table"
	"github.com/deucaliondb/deucalion/storage"
)

// Add adds an exemplar to f.Ring.
//
// Deprecated: Use the method of f.Ring.
func (f *FSM) Add(ls labels.Labels, x exemplar.Exemplar) bool { return f.Ring.Add(ls, x) }

// Copy returns all exemplars in f.Ring.
//
// Deprecated: Use the method of f.Ring.
func (f *FSM) Copy() []snapshot.Exemplar { return f.Ring.Copy() }

// IsNewest reports whether x is the newest exemplar of a series in f.Ring.
//
// Deprecated: Use the method of f.Ring.
func (f *FSM) IsNewest(ls labels.Labels, x exemplar.Exemplar) bool { return f.Ring.IsNewest(ls, x) }

// Reset replaces the contents of f.Ring.
//
// Deprecated: Use the method of f.Ring.
func (f *FSM) Reset(size int64, xs []snapshot.Exemplar) { f.Ring.Reset(size, xs) }

// Resize changes the capacity of f.Ring.
//
// Deprecated: Use the method of f.Ring.
func (f *FSM) Resize(size int64) { f.Ring.Resize(size) }

// Float adds a float sample to the current series.
//
// Deprecated: Use Add.
func (b *Batch) Float(t int64, v float64) { b.Add(storage.Sample{T: t, V: v}) }

// Histogram adds an integer histogram to the current series.
//
// Deprecated: Use Add.
func (b *Batch) Histogram(t int64, h *histogram.Histogram) { b.Add(storage.Sample{T: t, H: h}) }

// FloatHistogram adds a float histogram to the current series.
//
// Deprecated: Use Add.
func (b *Batch) FloatHistogram(t int64, fh *histogram.FloatHistogram) {
	b.Add(storage.Sample{T: t, FH: fh})
}

// AppendKey appends a label to the key of a series.
//
// Deprecated: Use table.AppendKey.
func AppendKey[T string | []byte](key []byte, name, value T) []byte {
	return table.AppendKey(key, name, value)
}

// Replica is the former name of [Batch.SetReplica].
//
// Deprecated: Use SetReplica.
func (b *Batch) Replica(name string) { b.SetReplica(name) }

// Claim is the former name of [Batch.SetWriteOptions].
//
// Deprecated: Use SetWriteOptions.
func (b *Batch) Claim(c entry.WriteOptions) { b.SetWriteOptions(c) }

// ScrapedAt is the former name of [Batch.SetScrapeTime].
//
// Deprecated: Use SetScrapeTime.
func (b *Batch) ScrapedAt(t int64) { b.SetScrapeTime(t) }

// Refuse is the former name of [Batch.Reject].
//
// Deprecated: Use Reject.
func (b *Batch) Refuse(t int64, r Reason) { b.Reject(t, r) }

// Taken is the former name of [Batch.SlotTaken].
//
// Deprecated: Use SlotTaken.
func (b *Batch) Taken() bool { return b.SlotTaken() }

// RefusedSample is the former name of [RejectedSample].
//
// Deprecated: Use RejectedSample.
type RefusedSample = RejectedSample

// Reserved is the former name of [Batch.UseSeriesReserve].
//
// Deprecated: Use UseSeriesReserve.
func (b *Batch) Reserved() { b.UseSeriesReserve() }

// StampedTo is the former name of [FSM.MaxLocalTimestamp].
//
// Deprecated: Use MaxLocalTimestamp.
func (f *FSM) StampedTo() int64 { return f.MaxLocalTimestamp() }

// ErrLeaveOut is the former name of [ErrSkipImport].
//
// Deprecated: Use ErrSkipImport.
var ErrLeaveOut = ErrSkipImport

// NoteWriteError is the former name of [FSM.StopOnWriteError].
//
// Deprecated: Use StopOnWriteError.
func (f *FSM) NoteWriteError(err error) { f.StopOnWriteError(err) }

// Damaged is the former name of [FSM.Corrupted].
//
// Deprecated: Use Corrupted.
func (f *FSM) Damaged() <-chan struct{} { return f.Corrupted() }

// Damage is the former name of [FSM.Corruption].
//
// Deprecated: Use Corruption.
func (f *FSM) Damage() error { return f.Corruption() }

// ErrOtherLog is the former name of [ErrDiverged].
//
// Deprecated: Use ErrDiverged.
var ErrOtherLog = ErrDiverged

// OtherLog is the former name of [FSM.Diverged].
//
// Deprecated: Use Diverged.
func (f *FSM) OtherLog() { f.Diverged() }

// ImportNote is the former name of [EncodeImportChange].
//
// Deprecated: Use EncodeImportChange.
func ImportNote(mint, maxt int64) []byte { return EncodeImportChange(mint, maxt) }

// FullBeside is the former name of [FSM.ExceedsSeriesLimit].
//
// Deprecated: Use ExceedsSeriesLimit.
func (f *FSM) FullBeside(series int64, ls labels.Labels) bool {
	return f.ExceedsSeriesLimit(series, ls)
}

// Shipped is the former name of [FSM.SendPositions].
//
// Deprecated: Use SendPositions.
func (f *FSM) Shipped() map[string]uint64 { return f.SendPositions() }

// ShippedFrom is the former name of [FSM.MinSendPosition].
//
// Deprecated: Use MinSendPosition.
func (f *FSM) ShippedFrom() (index uint64, ok bool) { return f.MinSendPosition() }

// Decided is the former name of [FSM.AppendHorizon].
//
// Deprecated: Use AppendHorizon.
func (f *FSM) Decided() int64 { return f.AppendHorizon() }

// Refusals is the former name of [RejectionReasons].
//
// Deprecated: Use RejectionReasons.
var Refusals = RejectionReasons

// Refusal is the former name of [Rejection].
//
// Deprecated: Use Rejection.
type Refusal = Rejection
