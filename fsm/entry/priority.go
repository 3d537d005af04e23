// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"

	"github.com/prometheus/prometheus/tsdb/encoding"
)

// IsExternalAppend reports whether b is an append entry without WriteOptions. Remote write and OTLP
// produce such entries, whereas scrapes have a slot and rules a term. It reads only the section
// headers, and does not validate the entry.
func IsExternalAppend(b []byte) bool {
	return isAppend(b) && !hasSection(b, optionsSection) && !hasSection(b, slotSection)
}

// IsScrape reports whether b is an append entry with a ScrapeSlot. It does not validate the entry.
func IsScrape(b []byte) bool { return isAppend(b) && hasSection(b, slotSection) }

func isAppend(b []byte) bool { return KindOf(b) == KindAppend && len(b) >= headerSize+SumBytes }

// IsRuleResult reports whether b is an append entry with an owner. It does not validate the entry.
func IsRuleResult(b []byte) bool {
	if !isAppend(b) {
		return false
	}
	d := encoding.Decbuf{B: findSection(b, optionsSection)}
	d.Uvarint64() // The term precedes the length of the owner.
	return d.Uvarint64() > 0
}

func hasSection(b []byte, tag section) bool { return findSection(b, tag) != nil }

// findSection returns the content of a section of an append entry, or nil.
func findSection(b []byte, tag section) []byte {
	const sectionHeaderSize = 5
	for p := b[headerSize : len(b)-SumBytes]; len(p) >= sectionHeaderSize; {
		end := min(sectionHeaderSize+int(binary.LittleEndian.Uint32(p[1:])), len(p))
		if section(p[0]) == tag {
			return p[sectionHeaderSize:end]
		}
		p = p[end:]
	}
	return nil
}

// AddsData reports whether b is an import, or an append of more than replicated values. It does not
// validate the entry.
func AddsData(b []byte) bool {
	if KindOf(b) != KindAppend || len(b) <= headerSize+SumBytes {
		return KindOf(b) == KindImport
	}
	return section(b[headerSize]) != optionsSection // Samples, series and metadata precede the options.
}
