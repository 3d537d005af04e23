// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
)

// ErrChecksum indicates that a file, or a part of one, does not match its checksum.
var ErrChecksum = errors.New("wrong checksum")

// Castagnoli is the CRC-32C table used for all checksums on disk.
var Castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ChecksumLength is the number of bytes that AppendChecksum appends.
const ChecksumLength = 9

// AppendChecksum appends the CRC-32C of data to b, in hexadecimal and followed by a newline.
func AppendChecksum(b, data []byte) []byte {
	return fmt.Appendf(b, "%08x\n", crc32.Checksum(data, Castagnoli))
}

// ReplaceLine atomically replaces the named file with line, followed by a second line that holds
// its checksum.
func ReplaceLine(name string, line []byte) error {
	return ReplaceFile(name, AppendChecksum(append(slices.Clip(line), '\n'), line))
}

// ReadLine returns the line written by ReplaceLine. The error wraps ErrChecksum if the checksum
// does not match.
func ReadLine(name string) ([]byte, error) {
	b, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	line, sum, _ := bytes.Cut(b, []byte("\n"))
	if !bytes.Equal(sum, AppendChecksum(nil, line)) {
		return nil, fmt.Errorf("%s: %w", name, ErrChecksum)
	}
	return line, nil
}
