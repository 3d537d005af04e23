// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package active

import (
	"encoding/binary"
	"errors"
	"os"
	"strings"
	"time"
)

// End is how a process ended that had no time to say so.
type End struct {
	Run string `json:"run"` // its random name
	// At is when it was last known to live.
	At time.Time `json:"at"`
	// UsedBytes of memory it had, of LimitBytes.
	UsedBytes  int64  `json:"used_bytes,omitempty"`
	LimitBytes int64  `json:"limit_bytes,omitempty"`
	Doing      []Work `json:"doing"`
}

// Work is something that was under way.
type Work struct {
	ID   uint64 `json:"id,string"`
	Kind string `json:"kind"`
	// Name is what asked for it: a query, a target. A long one is cut.
	Name  string    `json:"name"`
	Since time.Time `json:"since"`
	// First tells that such work had not ended well before.
	First bool `json:"first,omitempty"`
}

// read returns nil if there is nothing to tell. A file that makes no sense is that of a machine that lost its power.
func read(name string) (*End, error) {
	b, err := os.ReadFile(name)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if len(b) != headSize+slots*slotSize || !strings.HasPrefix(string(b[:headSize]), magic) || b[atEnded] != 0 {
		return nil, nil
	}
	end := &End{
		Run: string(b[atRun:atBegan]), At: time.UnixMilli(get(b, atBeat)).UTC(), UsedBytes: get(b, atUsed), LimitBytes: get(b, atLimit), Doing: []Work{},
	}
	for s := b[headSize:]; len(s) > 0; s = s[slotSize:] {
		n := int(binary.LittleEndian.Uint16(s[atLength:]))
		if s[0] != known && s[0] != first || n > maxText {
			continue
		}
		kind, name, ok := strings.Cut(string(s[atText:atText+n]), "\x00")
		if ok {
			end.Doing = append(end.Doing, Work{uint64(get(s, atID)), kind, strings.ToValidUTF8(name, "�"), time.UnixMilli(get(s, atSince)).UTC(), s[0] == first})
		}
	}
	return end, nil
}
