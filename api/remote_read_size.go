// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"github.com/klauspost/compress/snappy"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/deucaliondb/deucalion/internal/query/syntax"
)

// checkReadSize returns an error if a remote read request is too large to decode. A megabyte can
// hold millions of empty matchers. Prometheus's handler reports malformed requests.
func checkReadSize(compressed []byte) error {
	size, err := snappy.DecodedLen(compressed)
	if err != nil || size > largeBody {
		return nil // Prometheus's handler rejects it without decoding it.
	}
	var cost syntax.Cost
	cost.AddBytes(size)
	if err := cost.Check(); err != nil {
		return err
	}
	message, _ := snappy.Decode(nil, compressed)
	const nesting = 2 // A request has queries, which have matchers.
	addFields(&cost, message, nesting)
	return cost.Check()
}

// addFields adds each field of a protobuf message to cost, and those of nesting further levels.
func addFields(cost *syntax.Cost, message []byte, nesting int) {
	for {
		_, typ, length := protowire.ConsumeField(message)
		if length < 0 {
			return
		}
		var content []byte
		if typ == protowire.BytesType {
			_, _, tagLength := protowire.ConsumeTag(message)
			content, _ = protowire.ConsumeBytes(message[tagLength:])
		}
		if nesting > 0 {
			addFields(cost, content, nesting-1)
			content = nil
		}
		cost.AddToken(string(content))
		message = message[length:]
	}
}
