// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"slices"

	"github.com/klauspost/compress/s2"
)

// FrameContentType identifies a stream of frames. A frame holds one API response: the HTTP status in two
// bytes, the length of the body in four, both big-endian, and the body as a Snappy block. Compression
// matters because the stream shares a connection with proposals. A frame with status 0 ends the
// stream.
const FrameContentType = "application/vnd.deucalion.target-frames"

// statusShare marks the frame with the result of Scraper.Share, which follows a list.
const statusShare = 1

const (
	frameHeaderBytes = 6
	maxResponseBytes = 256 << 20
	maxErrorBytes    = 64 << 10
)

var errTooLarge = errors.New("response is larger than 256 MiB; request one scrape pool at a time")

// FrameWriter is an http.ResponseWriter that records one response after another.
type FrameWriter struct {
	status      int
	body, frame []byte
}

// Header returns a header that is discarded.
func (*FrameWriter) Header() http.Header { return http.Header{} }

// WriteHeader sets the status of the frame. Handlers must call it.
func (w *FrameWriter) WriteHeader(status int) { w.status = status }

// Write appends to the body of the frame.
func (w *FrameWriter) Write(p []byte) (int, error) {
	w.body = append(w.body, p...)
	return len(p), nil
}

// take returns the recorded response instead of sending it.
func (w *FrameWriter) take() (status int, body []byte) {
	status, body = w.status, w.body
	w.status, w.body = 0, nil
	return status, body
}

// Send writes the recorded response as a frame. If there is none, it ends the stream.
func (w *FrameWriter) Send(out io.Writer) error {
	if len(w.body) > maxResponseBytes {
		return errTooLarge
	}
	w.frame = slices.Grow(w.frame[:0], frameHeaderBytes+s2.MaxEncodedLen(len(w.body)))
	block := s2.EncodeSnappy(w.frame[frameHeaderBytes:cap(w.frame)], w.body)
	w.frame = binary.BigEndian.AppendUint16(w.frame, uint16(w.status))
	w.frame = binary.BigEndian.AppendUint32(w.frame, uint32(len(block)))
	w.status, w.body = 0, w.body[:0]
	_, err := out.Write(append(w.frame, block...))
	return err
}

// frameReader returns the API responses in a node's HTTP response. That is a stream of frames, or a
// single error if the node has refused the request.
type frameReader struct {
	Response *http.Response
	// Reserve is called before memory for a body is allocated.
	Reserve func(size int) error

	block bytes.Buffer
	ended bool
}

// Next returns the next response. The status is 0 after the last one.
func (r *frameReader) Next() (status int, body []byte, err error) {
	switch {
	case r.ended:
		return 0, nil, nil
	case r.Response.Header.Get("Content-Type") == FrameContentType:
		return r.readFrame()
	}
	r.ended = true
	body, err = io.ReadAll(io.LimitReader(r.Response.Body, maxErrorBytes))
	return r.Response.StatusCode, body, err
}

func (r *frameReader) readFrame() (status int, body []byte, err error) {
	var header [frameHeaderBytes]byte
	if _, err := io.ReadFull(r.Response.Body, header[:]); err != nil {
		return 0, nil, err
	}
	r.block.Reset()
	if _, err := io.CopyN(&r.block, r.Response.Body, int64(binary.BigEndian.Uint32(header[2:]))); err != nil {
		return 0, nil, err
	}
	size, err := s2.DecodedLen(r.block.Bytes())
	if err != nil {
		return 0, nil, err
	}
	if size > maxResponseBytes {
		return 0, nil, errTooLarge
	}
	if err := r.Reserve(size); err != nil {
		return 0, nil, err
	}
	body, err = s2.Decode(nil, r.block.Bytes())
	return int(binary.BigEndian.Uint16(header[:])), body, err
}
