// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package quarantine

import (
	"encoding/binary"
	"errors"
	"os"
	"strings"
	"time"
)

// InflightCrash describes a process that crashed or was killed.
type InflightCrash struct {
	Run string `json:"run"` // random InflightID of the process; see InflightFile.Run
	// At is the time of the last heartbeat.
	At time.Time `json:"at"`
	// UsedBytes and LimitBytes are the memory use and the memory limit at the last heartbeat.
	UsedBytes  int64          `json:"used_bytes,omitempty"`
	LimitBytes int64          `json:"limit_bytes,omitempty"`
	Doing      []InflightWork `json:"doing"`
}

// InflightWork describes an operation that was in flight.
type InflightWork struct {
	ID   uint64 `json:"id,string"`
	Kind string `json:"kind"`
	// Name identifies the operation, for example by query text or target URL. It may be truncated.
	Name  string    `json:"name"`
	Since time.Time `json:"since"`
	// First is true if the same operation had never completed before.
	First bool `json:"first,omitempty"`
}

// read parses the file left by the previous process. It returns nil if there is no file or the
// process exited cleanly. It also returns nil for a malformed file, which a power failure can
// cause.
func read(name string) (*InflightCrash, error) {
	b, err := os.ReadFile(name)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if len(b) != headerSize+slots*slotSize || !strings.HasPrefix(string(b[:headerSize]), magic) || b[atClosed] != 0 {
		return nil, nil
	}
	end := &InflightCrash{
		Run:        string(b[atRun:atBegan]),
		At:         time.UnixMilli(get(b, atBeat)).UTC(),
		UsedBytes:  get(b, atUsed),
		LimitBytes: get(b, atLimit),
		Doing:      []InflightWork{},
	}
	for s := b[headerSize:]; len(s) > 0; s = s[slotSize:] {
		n := int(binary.LittleEndian.Uint16(s[atLength:]))
		if s[0] != slotKnown && s[0] != slotFirst || n > maxText {
			continue
		}
		kind, name, ok := strings.Cut(string(s[atText:atText+n]), "\x00")
		if ok {
			end.Doing = append(end.Doing, InflightWork{
				ID:    uint64(get(s, atID)),
				Kind:  kind,
				Name:  strings.ToValidUTF8(name, "�"),
				Since: time.UnixMilli(get(s, atSince)).UTC(),
				First: s[0] == slotFirst,
			})
		}
	}
	return end, nil
}
