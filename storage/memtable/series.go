// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"encoding/binary"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/compaction"
)

// maxChunkSamples is the maximum number of samples in a chunk, the same as TSDB's default.
const maxChunkSamples = 120

// Sample is a float sample, or a histogram sample if H or FH is set.
type Sample struct {
	ST int64 // Start timestamp of the counter or histogram, or 0 if unknown.
	T  int64
	V  float64
	H  *histogram.Histogram
	FH *histogram.FloatHistogram
}

// isPlainFloat reports whether x is a float without a start timestamp.
func (x Sample) isPlainFloat() bool { return x.H == nil && x.FH == nil && x.ST == 0 }

func (x Sample) kind() chunkenc.ValueType {
	switch {
	case x.H != nil:
		return chunkenc.ValHistogram
	case x.FH != nil:
		return chunkenc.ValFloatHistogram
	}
	return chunkenc.ValFloat
}

// encoding returns the chunk encoding for the sample's type, with or without support for start
// timestamps.
func (x Sample) encoding(starts bool) chunkenc.Encoding {
	return x.kind().ChunkEncoding(starts, starts)
}

// series holds the in-order samples of a series in a run, and the out-of-order ones separately.
type series struct {
	run
	labels labels.Labels
	ooo    *outOfOrder // Nil if there are no out-of-order samples.
}

// run is a sequence of samples in time order, stored as full chunks followed by one open chunk.
type run struct {
	// Appending a plain float, one without a start timestamp, only touches these fields.
	maxt              int64                     // Timestamp of the newest sample.
	prevMaxt          int64                     // Value of maxt before commit.
	commit            uint32                    // The last commit that appended to the run.
	n                 uint8                     // Number of samples in the open chunk.
	free              uint8                     // Number of unused bits in the last byte of bytes.
	leading, trailing uint8                     // Zero bits on each side of the current XOR window.
	value             uint64                    // Bits of the newest value.
	step              int64                     // Interval between the two newest samples.
	bytes             []byte                    // The open chunk, if it holds plain floats.
	bookmarks         [bookmarksPerRun]bookmark // A ring of positions in bytes.

	extra *runExtra // Nil as long as the run is a single open chunk of plain floats.
}

// runExtra holds the fields that a new run does not need. It is allocated lazily because memory use
// peaks just after a freeze, when all series start in a new Table and the old one is not flushed
// yet.
type runExtra struct {
	open *tsdbChunk // The open chunk, if it holds histograms or start timestamps.
	full []chunk
}

// extraOrZero returns r.extra for reading, without allocating it.
func (r *run) extraOrZero() runExtra {
	if r.extra == nil {
		return runExtra{}
	}
	return *r.extra
}

// ensureExtra returns r.extra for writing, allocating it if necessary.
func (r *run) ensureExtra() *runExtra {
	if r.extra == nil {
		r.extra = &runExtra{}
	}
	return r.extra
}

// mint returns the first timestamp of the open chunk, which must not be empty.
func (r *run) mint() int64 {
	if r.bytes == nil {
		return r.extra.open.mint
	}
	t, _ := binary.Varint(r.bytes[2:])
	return t
}

// tsdbChunk is an open chunk for everything except plain floats. It is written with TSDB's own
// appender from the first sample on that a steadyEncoder does not accept.
type tsdbChunk struct {
	chunkenc.Chunk
	steady        *steadyEncoder
	app           chunkenc.Appender // Nil while steady is set, and after dropAppender.
	appenderBytes int               // Size of steady or app, if it is a histogram appender.
	mint          int64
}

// dropAppender frees all memory that can be recovered from the encoded samples.
func (o *tsdbChunk) dropAppender() {
	if o.handOver() == nil { // Otherwise the next append reports the error.
		o.app, o.appenderBytes = nil, 0
		o.Compact()
	}
}

// addSteady appends x with a steadyEncoder, if that is possible.
func (o *tsdbChunk) addSteady(x Sample) bool {
	switch {
	case o.steady != nil && o.steady.accepts(x):
		o.steady.add(x.T, x.H)
	case o.NumSamples() == 0 && x.isCounter() && x.ST == 0:
		o.steady = newSteadyEncoder(x.T, x.H)
	default:
		return false
	}
	o.Reset(o.steady.out.bytes)
	o.appenderBytes = x.appenderBytes()
	return true
}

// accepts reports whether x can be appended to the chunk, which holds n samples. A chunk that
// supports start timestamps also accepts samples without one.
func (o *tsdbChunk) accepts(x Sample, n uint8) bool {
	e := o.Encoding()
	if e != x.encoding(true) && (x.ST != 0 || e != x.encoding(false)) {
		return false
	}
	// The same limit as in TSDB.
	large := n >= chunkenc.MinSamplesPerHistogramChunk && len(o.Bytes()) > chunkenc.TargetBytesPerHistogramChunk
	return e == chunkenc.EncXOR2 || !large
}

// chunk is an immutable encoded chunk.
type chunk struct {
	encoding   chunkenc.Encoding
	data       []byte
	mint, maxt int64
}

// open returns c as a chunkenc.Chunk.
func (c chunk) open() (chunkenc.Chunk, error) { return chunkenc.FromData(c.encoding, c.data) }

// countBits masks the sample count in the first two bytes of a chunk. Histogram chunks with start
// timestamps keep the counter reset header in the remaining bits.
const countBits = 1<<14 - 1

func (c chunk) samples() int { return int(binary.BigEndian.Uint16(c.data) & countBits) }

// setSamples sets the sample count of an encoded chunk to n, so that readers ignore any later
// bytes.
func setSamples(data []byte, n int) {
	binary.BigEndian.PutUint16(data, binary.BigEndian.Uint16(data)&^countBits|uint16(n))
}

// add appends a sample that is newer than all others, and returns the number of chunks that it
// created. Chunks never cross a partition boundary, so a flush does not have to split them.
func (r *run) add(x Sample) (created int, err error) {
	if !x.isPlainFloat() || r.bytes == nil && r.tsdbChunkAccepts(x) {
		return r.addToTSDBChunk(x)
	}
	if !r.acceptsFloat(partitionOf(x.T), x.T) {
		r.close()
		r.bytes = allocBytes(r.likelyBytes())
		created = 1
	}
	r.addFloat(x.T, x.V)
	return created, nil
}

// beginCommit must be called before a commit appends to the run. It saves maxt for older readers.
func (r *run) beginCommit(commit uint32) {
	if r.commit != commit {
		r.commit, r.prevMaxt = commit, r.maxt
	}
}

// acceptsFloat reports whether a plain float at t can be appended to the open chunk. from is the
// start of t's partition.
func (r *run) acceptsFloat(from, t int64) bool {
	return from <= r.maxt && r.maxt < t && r.bytes != nil && r.n < maxChunkSamples
}

// tsdbChunkAccepts reports whether the open chunk is a tsdbChunk and x can be appended to it.
func (r *run) tsdbChunkAccepts(x Sample) bool {
	o := r.extraOrZero().open
	return o != nil && r.n < maxChunkSamples && partitionOf(x.T) <= r.maxt && o.accepts(x, r.n)
}

func (r *run) addToTSDBChunk(x Sample) (created int, err error) {
	if !r.tsdbChunkAccepts(x) {
		r.close()
		created++
		c, err := chunkenc.NewEmptyChunk(x.encoding(x.ST != 0))
		if err != nil {
			return 0, err
		}
		r.ensureExtra().open = &tsdbChunk{Chunk: c, mint: x.T}
	}
	o := r.extra.open
	if o.addSteady(x) {
		r.n++
		r.maxt = x.T
		return created, nil
	}
	if err := o.handOver(); err != nil {
		return 0, err
	}
	if o.app == nil {
		if o.app, err = o.Appender(); err != nil {
			return 0, err
		}
	}
	var c chunkenc.Chunk // Set to a new chunk if the histogram does not fit the current one.
	var recoded bool     // Whether c includes the earlier samples.
	switch {
	case x.H != nil:
		c, recoded, o.app, err = o.app.AppendHistogram(nil, x.ST, x.T, x.H, false)
	case x.FH != nil:
		c, recoded, o.app, err = o.app.AppendFloatHistogram(nil, x.ST, x.T, x.FH, false)
	default:
		o.app.Append(x.ST, x.T, x.V)
	}
	if err != nil {
		return 0, err
	}
	if c != nil {
		if !recoded {
			r.close()
			o.mint = x.T
			created++
		}
		o.Chunk, r.extra.open = c, o
		o.appenderBytes = 0
	}
	o.appenderBytes = max(o.appenderBytes, x.appenderBytes()) // A stale marker has no buckets.
	r.n++
	r.maxt = x.T
	return created, nil
}

// partitionOf returns the start of the partition that contains t.
func partitionOf(t int64) int64 {
	return compaction.Window(t, compaction.Partition) * compaction.Partition
}

// likelyBytes estimates the size of the next float chunk from the previous one, so that its buffer
// rarely has to grow.
func (r *run) likelyBytes() int {
	full := r.extraOrZero().full
	if n := len(full); n > 0 && full[n-1].encoding == chunkenc.EncXOR {
		last := len(full[n-1].data)
		return last + last/16 + wordBytes
	}
	return initialChunkBytes
}

// close moves the open chunk, if any, to the full chunks.
func (r *run) close() {
	if r.n > 0 {
		m := r.ensureExtra()
		if m.open != nil {
			m.open.Compact()
		}
		m.full = append(m.full, r.readableChunk(false))
		r.n, r.bytes, m.open = 0, nil, nil
	}
}

// readableChunk returns the open chunk with its sample count filled in. If growing is set, it
// copies the data, because later appends will modify it.
func (r *run) readableChunk(growing bool) chunk {
	c := r.current()
	if growing {
		c.data = slices.Clone(c.data)
	}
	if r.bytes != nil {
		setSamples(c.data, int(r.n))
	}
	return c
}

// current returns the open chunk without copying it. For plain floats, the sample count in the data
// is not filled in.
func (r *run) current() chunk {
	if r.bytes == nil {
		o := r.extra.open
		return chunk{o.Encoding(), o.Bytes(), o.mint, r.maxt}
	}
	return chunk{chunkenc.EncXOR, r.bytes, r.mint(), r.maxt}
}

// has reports whether the run has a sample at t. Its chunks may overlap.
func (r *run) has(t int64) (bool, error) {
	all := r.extraOrZero().full
	if r.n > 0 {
		all = append(slices.Clip(all), r.readableChunk(true))
	}
	for _, c := range all {
		if t < c.mint || c.maxt < t {
			continue
		}
		open, err := c.open()
		if err != nil {
			return false, err
		}
		it := open.Iterator(nil)
		if found := it.Seek(t) != chunkenc.ValNone && it.AtT() == t; found || it.Err() != nil {
			return found, it.Err()
		}
	}
	return false, nil
}
