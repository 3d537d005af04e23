// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"errors"
	"fmt"
	"mime"
	"net/http"
	"strings"

	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/deucaliondb/deucalion/fsm"
)

// otlpExpansion is the approximate memory that a decoded OTLP request needs per encoded byte.
const otlpExpansion = 8

// otlpEncoding is the protobuf or JSON encoding of OTLP over HTTP. A response uses the encoding of
// its request.
type otlpEncoding struct {
	contentType string
	empty       string // encoding of an empty message
	unmarshal   func(pmetricotlp.ExportRequest, []byte) error
	response    func(pmetricotlp.ExportResponse) ([]byte, error)
	status      func(proto.Message) ([]byte, error)
}

func otlpEncodingOf(r *http.Request) (*otlpEncoding, error) {
	contentType := r.Header.Get("Content-Type")
	media, _, _ := mime.ParseMediaType(contentType) // On error, media is "", which is rejected below.
	switch media {
	case protobufType:
		return &otlpEncoding{
			media, "", pmetricotlp.ExportRequest.UnmarshalProto, pmetricotlp.ExportResponse.MarshalProto, proto.Marshal,
		}, nil
	case "application/json":
		return &otlpEncoding{
			media, "{}", unmarshalJSON, pmetricotlp.ExportResponse.MarshalJSON, protojson.Marshal,
		}, nil
	}
	return nil, fmt.Errorf("unsupported content type: %s, supported: [application/json, %s]", contentType, protobufType)
}

// readOTLP reads and decodes the body of r.
func (h *Handler) readOTLP(req *request, r *http.Request, enc *otlpEncoding) (pmetric.Metrics, error) {
	export := pmetricotlp.NewExportRequest()
	body, err := h.readGzip(req, r)
	if err != nil {
		return export.Metrics(), err
	}
	if err := h.reserve(req, otlpExpansion*len(body)); err != nil {
		return export.Metrics(), err
	}
	if err := enc.unmarshal(export, body); err != nil {
		return export.Metrics(), fmt.Errorf("decode OTLP request: %w", err)
	}
	return export.Metrics(), nil
}

// partialSuccess responds with 200, the number of rejected data points, and the reasons in text.
func (e *otlpEncoding) partialSuccess(w http.ResponseWriter, rejected int, text string) {
	resp := pmetricotlp.NewExportResponse()
	resp.PartialSuccess().SetRejectedDataPoints(int64(rejected))
	resp.PartialSuccess().SetErrorMessage(strings.ToValidUTF8(text, "\uFFFD"))
	b, err := e.response(resp)
	e.write(w, http.StatusOK, b, err)
}

// respondError is a responder that writes an error as a gRPC Status message.
func (e *otlpEncoding) respondError(w http.ResponseWriter, code int, text string, _ fsm.Outcome) {
	c := codes.InvalidArgument
	switch code {
	case http.StatusServiceUnavailable:
		c = codes.Unavailable
	case http.StatusRequestEntityTooLarge:
		c = codes.ResourceExhausted
	}
	b, err := e.status(status.New(c, strings.ToValidUTF8(text, "\uFFFD")).Proto())
	e.write(w, code, b, err)
}

func (e *otlpEncoding) write(w http.ResponseWriter, code int, b []byte, err error) {
	if err != nil { // This cannot happen, because all strings are valid UTF-8.
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	if len(b) > 0 { // Like Prometheus, omit the content type for an empty body.
		w.Header().Set("Content-Type", e.contentType)
	}
	w.WriteHeader(code)
	_, _ = w.Write(b)
}

// maxNesting limits the nesting depth of an OTLP request in JSON. Deeply nested lists in an attribute
// would overflow the decoder's stack, which a Go program cannot recover from. The decoder of protobuf
// has a limit of its own.
const maxNesting = 1000

func unmarshalJSON(to pmetricotlp.ExportRequest, b []byte) error {
	if nestsTooDeep(b, maxNesting) {
		return errors.New("attributes nest too deeply")
	}
	return to.UnmarshalJSON(b)
}

// nestsTooDeep reports whether the JSON in b is nested more than limit levels deep.
func nestsTooDeep(b []byte, limit int) bool {
	depth, quoted := 0, false
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case quoted && c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '{' || c == '[':
			if depth++; depth > limit {
				return true
			}
		case c == '}' || c == ']':
			depth--
		}
	}
	return false
}
