// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package quarantine

import (
	"encoding/binary"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// read parses the file left by the previous process. It returns nil if there is no file or the
// process exited cleanly. It also returns nil for a malformed file, which a power failure can
// cause.
func read(name string) (*protocol.InflightCrash, error) {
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
	end := &protocol.InflightCrash{
		Run:        string(b[atRun:atBegan]),
		At:         time.UnixMilli(get(b, atBeat)).UTC(),
		UsedBytes:  get(b, atUsed),
		LimitBytes: get(b, atLimit),
		Doing:      []protocol.InflightWork{},
	}
	for s := b[headerSize:]; len(s) > 0; s = s[slotSize:] {
		n := int(binary.LittleEndian.Uint16(s[atLength:]))
		if s[0] != slotKnown && s[0] != slotFirst || n > maxText {
			continue
		}
		kind, name, ok := strings.Cut(string(s[atText:atText+n]), "\x00")
		if ok {
			end.Doing = append(end.Doing, protocol.InflightWork{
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
