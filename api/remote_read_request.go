// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"io"
	"net/http"
	"strings"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage/remote"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/query/syntax"
)

// decodeReadRequest reads and decodes the body of a remote read request. It returns an httpapi.Error.
func decodeReadRequest(r *http.Request) (*prompb.ReadRequest, error) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, httpapi.BodyError(err)
	}
	if err := checkReadSize(body); err != nil {
		return nil, httpapi.TooLarge(err)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	request, err := remote.DecodeReadRequest(r)
	if err != nil {
		return nil, httpapi.BadData(err)
	}
	return request, nil
}

// remoteReadSelectors returns the selectors of a remote read request as text. It rejects regular
// expressions that would need too much memory to compile, because remote read bypasses the PromQL
// parser, which checks this for queries.
func remoteReadSelectors(request *prompb.ReadRequest) (string, error) {
	var all []string
	var limits syntax.Matchers
	for _, q := range request.Queries {
		for _, m := range q.Matchers {
			// The enum values equal those of labels.MatchType.
			if err := limits.Add(labels.MatchType(m.Type), m.Value); err != nil {
				return "", err
			}
		}
		if ms, err := remote.FromLabelMatchers(q.Matchers); err == nil {
			all = append(all, (&parser.VectorSelector{LabelMatchers: ms}).String())
		}
	}
	return strings.Join(all, " "), nil
}

// checkReadSize returns an error if a remote read request is too large to decode. A megabyte can
// hold millions of empty matchers. The decoder reports malformed requests.
func checkReadSize(compressed []byte) error {
	size, err := snappy.DecodedLen(compressed)
	if err != nil || size > largeBody {
		return nil // The decoder rejects it by its length.
	}
	var cost syntax.ParseCost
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
func addFields(cost *syntax.ParseCost, message []byte, nesting int) {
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
