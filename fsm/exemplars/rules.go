// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package exemplars

import (
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// The set of exemplars that the state machine accepts must never change, because during a rolling
// upgrade two versions apply the same entry. This file therefore freezes the rules of Prometheus
// 3.16, independent of the version in go.mod.

// maxExemplarRunes limits the total length of an exemplar's label names and values.
const maxExemplarRunes = 128

// lastExemplar is the newest exemplar of a series in the ring.
type lastExemplar struct {
	exemplar.Exemplar
	count int // Number of exemplars of the series in the ring.
}

func (e *Ring) trackLast(x snapshot.Exemplar) {
	h := hashOf(x.Series)
	if e.last[h] == nil {
		e.last[h] = &lastExemplar{}
	}
	e.last[h].Exemplar = x.Exemplar // x is the newest, because older exemplars are rejected.
	e.last[h].count++
}

func (e *Ring) untrackLast(x snapshot.Exemplar) {
	h := hashOf(x.Series)
	if e.last[h].count--; e.last[h].count == 0 {
		delete(e.last, h)
	}
}

// accepts reports whether an exemplar that is not in the ring yet may be stored.
func (e *Ring) accepts(ls labels.Labels, x exemplar.Exemplar) bool {
	if _, twice := x.Labels.HasDuplicateLabelNames(); twice || e.size == 0 {
		return false
	}
	runes := 0
	x.Labels.Range(func(l labels.Label) { runes += utf8.RuneCountInString(l.Name) + utf8.RuneCountInString(l.Value) })
	if runes > maxExemplarRunes {
		return false
	}
	last := e.last[hashOf(ls)]
	switch {
	case last == nil, x.Ts > last.Ts:
		return true
	case x.Ts < last.Ts, x.Value < last.Value:
		return false
	}
	return x.Value != last.Value || hashOf(x.Labels) >= hashOf(last.Labels)
}

// hashOf is labels.Labels.Hash as of Prometheus 3.16. It hashes each name and value prefixed with
// its length, which takes one byte, or four bytes for lengths of 255 and more.
func hashOf(ls labels.Labels) uint64 {
	b := make([]byte, 0, 512)
	add := func(s string) {
		if n := len(s); n < 255 {
			b = append(b, byte(n))
		} else {
			b = append(b, 255, byte(n), byte(n>>8), byte(n>>16))
		}
		b = append(b, s...)
	}
	ls.Range(func(l labels.Label) {
		add(l.Name)
		add(l.Value)
	})
	return xxhash.Sum64(b)
}
