// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"sync"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Level returns the highest log format level that this state machine supports.
func (f *FSM) Level() uint32 { return f.decoder.level }

// Check returns an error that wraps entry.ErrFormat if applying the entry would stop the FSM. The
// leader calls it before proposing an entry, because an invalid entry in the log would stop all
// nodes, and would do so again at every restart.
//
// Check does not verify that the files of an import exist; see ImportFiles.
func (f *FSM) Check(b []byte) error { return f.decoder.check(b) }

// decoder decodes log entries up to a log format level.
type decoder struct{ level uint32 }

// checkBuffers holds decoding buffers for Check.
var checkBuffers = sync.Pool{New: func() any { return new(entry.Append) }}

func (d decoder) check(b []byte) error {
	k, p, err := entry.Open(b)
	if err != nil {
		return err
	}
	if k == entry.KindAppend {
		buf := checkBuffers.Get().(*entry.Append)
		defer checkBuffers.Put(buf)
		defer buf.Recycle()
		return buf.Check(p)
	}
	x, err := d.decode(k, p, nil)
	if s, ok := x.(entry.Settings); ok && err == nil && d.checkLevel(s) != nil {
		err = fmt.Errorf("%w: %w", entry.ErrFormat, d.checkLevel(s))
	}
	return err
}

// decode is like entry.Decode, but takes an unknown kind for that of a newer release.
func (d decoder) decode(k entry.Kind, p []byte, buf *entry.Append) (any, error) {
	if !k.IsKnown() {
		return nil, fmt.Errorf("%w, %w: kind %d; this node must be upgraded", entry.ErrFormat, entry.ErrNewer, k)
	}
	return entry.Decode(k, p, buf)
}

// checkLevel returns an error if the cluster's format level is above the decoder's.
func (d decoder) checkLevel(s entry.Settings) error {
	if s.MinVersion > d.level {
		return fmt.Errorf("%w: the cluster needs log format level %d, but this binary supports only %d; upgrade it",
			entry.ErrNewer, s.MinVersion, d.level)
	}
	return nil
}
