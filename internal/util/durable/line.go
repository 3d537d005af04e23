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

// ErrSum is what a file, or a part of one, is refused with that is not what was written.
var ErrSum = errors.New("wrong checksum")

// ErrDamaged: the data directory cannot give back all that this node once acknowledged.
var ErrDamaged = errors.New("data directory is damaged")

// ErrFull: there is too little room on a disk. Come back later.
var ErrFull = errors.New("disk is full")

// Castagnoli is the polynomial of all checksums on the disk, CRC-32C.
var Castagnoli = crc32.MakeTable(crc32.Castagnoli)

// SumLength is what AppendSum appends.
const SumLength = 9

// AppendSum appends the CRC-32C of what as one line of hex.
func AppendSum(b, what []byte) []byte {
	return fmt.Appendf(b, "%08x\n", crc32.Checksum(what, Castagnoli))
}

// ReplaceLine is ReplaceFile for a file of one line. A second line holds its checksum.
func ReplaceLine(name string, line []byte) error {
	return ReplaceFile(name, AppendSum(append(slices.Clip(line), '\n'), line))
}

// ReadLine returns what ReplaceLine has written. The error wraps ErrSum if the file says something else.
func ReadLine(name string) ([]byte, error) {
	b, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	line, sum, _ := bytes.Cut(b, []byte("\n"))
	if !bytes.Equal(sum, AppendSum(nil, line)) {
		return nil, fmt.Errorf("%s: %w", name, ErrSum)
	}
	return line, nil
}
