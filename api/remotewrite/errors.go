// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"errors"
	"fmt"

	"github.com/deucaliondb/deucalion/cluster"
)

var (
	// ErrMalformed indicates that the body is not a valid protobuf message of the declared type.
	// The whole request is rejected with 400, because a retry would fail again.
	ErrMalformed = errors.New("malformed protobuf")
	// ErrTooLarge indicates that the compressed or decompressed body exceeds the size limit. The
	// request is rejected with 413.
	ErrTooLarge = errors.New("request body too large")
	// ErrBusy indicates that the requests in flight already use all the memory available to them.
	// The request is rejected with 503.
	ErrBusy = errors.New("too many bytes of remote write in flight")

	errClockSkew = fmt.Errorf("%w, and a sample is too far in the future according to one of the clocks: "+
		"nothing was written; retry later or on another node", cluster.ErrClockOff)

	errSymbols = errors.New("symbol references")
)
