// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package mem

import "slices"

// Mark is a point-in-time snapshot of a Table. It must be released with Release.
type Mark struct {
	t       *Table
	commits uint32
	series  int
}

// markedState is the state of a series' in-order samples when the Mark was taken. It is saved
// before the first later change to the series.
type markedState struct {
	maxt int64
	n    uint8 // Number of samples in the open chunk.
}

// Mark takes a snapshot of the Table for Mark.Write, without copying any samples. It returns nil if
// another Mark has not been released yet. Must be called by the writer.
func (t *Table) Mark() *Mark {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.marked != nil {
		return nil
	}
	t.marked, t.mark = make([]*[pageSize]markedState, len(t.pages)), t.commits
	return &Mark{t, t.commits, t.series}
}

// saveForMark saves the state of a series for the current Mark, if there is one. t.mu must be held.
func (t *Table) saveForMark(ref uint32, state markedState) {
	page, i := int(ref-1)>>pageBits, (ref-1)&(pageSize-1)
	if page >= len(t.marked) {
		return
	}
	if t.marked[page] == nil {
		t.marked[page] = new([pageSize]markedState)
	}
	t.marked[page][i] = state
}

// Release releases the Mark. It must be called exactly once, from any goroutine.
func (m *Mark) Release() {
	m.t.mu.Lock()
	defer m.t.mu.Unlock()
	m.t.marked = nil
}

// chunkPrefix is the first n samples of a chunk.
type chunkPrefix struct {
	chunk
	n int
}

// appendChunks appends all chunks of r to out, including the open one.
func (r *run) appendChunks(out []chunkPrefix) []chunkPrefix {
	for _, c := range r.extraOrZero().full {
		out = append(out, chunkPrefix{c, c.samples()})
	}
	if r.n > 0 {
		out = append(out, chunkPrefix{r.current(), int(r.n)})
	}
	return out
}

// truncate removes the samples that were appended after the Mark.
func (m markedState) truncate(all []chunkPrefix) []chunkPrefix {
	for i := range all {
		c := &all[i]
		if c.mint > m.maxt {
			return all[:i]
		}
		if c.maxt > m.maxt {
			c.maxt, c.n = m.maxt, int(m.n)
		}
	}
	return all
}

// chunksAt returns the out-of-order chunks as of the given commit number. l may be nil.
func (l *outOfOrder) chunksAt(commits uint32) (out []chunkPrefix, err error) {
	if l == nil {
		return nil, nil
	}
	have := l.oooSamples
	if l.commit > commits {
		have = l.marked
	}
	more, err := encode(have.samples)
	for _, c := range slices.Concat(have.full, more) {
		out = append(out, chunkPrefix{c, c.samples()})
	}
	return out, err
}
