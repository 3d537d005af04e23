// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"cmp"
	"fmt"
	"mime"
	"net/http"
	"strings"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"google.golang.org/protobuf/encoding/protowire"
)

// negotiate returns the message type of the request body, following Prometheus's rules: a missing
// Content-Type means version 1 and a missing Content-Encoding means snappy. It returns an error for
// unknown values, which the caller reports as 415.
func (h *Handler) negotiate(r *http.Request) (remoteapi.WriteMessageType, error) {
	if enc := contentEncoding(r); enc != "" && enc != string(remoteapi.SnappyBlockCompression) {
		return "", fmt.Errorf("%v encoding (compression) is not accepted by this server; only %v is acceptable",
			enc, remoteapi.SnappyBlockCompression)
	}
	msg, err := parseContentType(cmp.Or(r.Header.Get("Content-Type"), protobufType))
	if err != nil {
		return "", err
	}
	if !h.cfg.Accept.Contains(msg) {
		return "", fmt.Errorf("%v protobuf message is not accepted by this server; only accepts %v", msg, h.cfg.Accept.String())
	}
	return msg, nil
}

// contentEncoding returns the Content-Encoding of r in lower case, because it is case-insensitive.
func contentEncoding(r *http.Request) string {
	return strings.ToLower(r.Header.Get("Content-Encoding"))
}

// parseContentType returns the message type that a Content-Type names. It follows RFC 9110, whereas
// Prometheus's parser overlooks a parameter after a space or in upper case, and rejects quotes.
func parseContentType(contentType string) (remoteapi.WriteMessageType, error) {
	media, parameters, err := mime.ParseMediaType(contentType)
	if err != nil || media != protobufType {
		// Senders may rely on the invalid values that Prometheus accepts.
		return remoteapi.ParseProtoMsg(contentType)
	}
	name, named := parameters["proto"]
	if !named {
		return remoteapi.WriteV1MessageType, nil
	}
	msg := remoteapi.WriteMessageType(name)
	if err := msg.Validate(); err != nil {
		return "", fmt.Errorf("got %v content type; %w", contentType, err)
	}
	return msg, nil
}

// checkMessageType returns an error if body has only the fields of the other protocol version. The
// versions share no field numbers, so such a body would pass for an empty request.
func checkMessageType(body []byte, declared remoteapi.WriteMessageType) error {
	var other remoteapi.WriteMessageType
	c := cursor{rest: body}
	for c.next() {
		switch msg := messageTypeOf(c.num); {
		case msg == declared:
			return nil
		case msg != "" && c.typ == protowire.BytesType:
			other = msg
		}
	}
	if other == "" || c.err != nil { // The decoder reports a malformed body.
		return nil
	}
	return fmt.Errorf("the body is not a %v message, so nothing was written; send it with the Content-Type %s;proto=%v",
		declared, protobufType, other)
}

// messageTypeOf returns the request message that has the given field, or "".
func messageTypeOf(field protowire.Number) remoteapi.WriteMessageType {
	switch field {
	case 1, 3: // Series and metadata.
		return remoteapi.WriteV1MessageType
	case 4, 5: // Symbols and series.
		return remoteapi.WriteV2MessageType
	default:
		return ""
	}
}
