// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"bufio"
	"errors"
	"io"
	"math"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// ReadPartialState reads the complete sections in the first size bytes of a state file, except for
// the exemplars and metadata. It passes the series to add. The state is nil if not even the header
// is complete, and whole reports whether no section is missing. From version 6, the series have no
// labels; see LabelReader.
func ReadPartialState(file io.Reader, size int64, add func(Series)) (s *State, whole bool, err error) {
	r := bufio.NewReader(io.LimitReader(file, size))
	read := &State{Values: map[string][]byte{}}
	var buf []byte
	for err == nil {
		var tag section
		tag, buf, err = readSection(r, buf, uint32(min(size, math.MaxUint32)))
		switch {
		case err != nil:
		case s == nil && tag != stateHeader:
			err = errors.New("the first section is not a header")
		case tag == stateEnd:
			return s, true, nil
		case tag != stateExemplars && tag != stateMetadata:
			if err = read.section(tag, buf, Sinks{Series: add}); err == nil {
				s = read
			}
		}
	}
	if !durable.IsSystemError(err) {
		err = nil
	}
	return s, false, err
}
