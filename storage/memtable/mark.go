// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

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
	t.markedOOO = map[*outOfOrder][]chunkPrefix{}
	return &Mark{t, t.commits, t.numSeries()}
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

// saveOOOForMark saves the out-of-order chunks of a series for the current Mark, if there is one.
// t.mu must be held.
func (t *Table) saveOOOForMark(l *outOfOrder) {
	if t.marked == nil {
		return
	}
	// The open chunk needs no copy, because its buffer is only appended to or replaced.
	if all := l.appendChunks(nil); len(all) > 0 {
		t.markedOOO[l] = all
	}
}

// Release releases the Mark. It must be called exactly once, from any goroutine.
func (m *Mark) Release() {
	m.t.mu.Lock()
	defer m.t.mu.Unlock()
	m.t.marked, m.t.markedOOO = nil, nil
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

// outOfOrderChunks returns the chunks that l had when the Mark was taken. l may be nil.
func (m *Mark) outOfOrderChunks(l *outOfOrder) []chunkPrefix {
	switch {
	case l == nil:
		return nil
	case l.commit > m.commits:
		return m.t.markedOOO[l]
	}
	return l.appendChunks(nil)
}
