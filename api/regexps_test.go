// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"math"
	"net/http"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api/storepb"
)

// Remote read and the Store API bypass the PromQL parser, but must also reject long regular
// expressions.
func TestLongRegexpsInRemoteReadAndStoreAPI(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(600 << 20)) // allows 300 KiB
	i := newInstance(t, nil)
	long := strings.Repeat("a.", 200_000)
	a := i.do(http.MethodPost, "/api/v1/read", readRequest(t, 0, 1, nil, &prompb.LabelMatcher{Type: prompb.LabelMatcher_RE, Name: "a", Value: long}))
	require.Equal(t, http.StatusBadRequest, a.code, a.text)
	require.Contains(t, a.text, "too long for the memory of this node")

	conn, _ := i.dial(t, false)
	in, err := storepb.NewStoreClient(conn).Series(t.Context(), &storepb.SeriesRequest{
		MaxTime: math.MaxInt64, Matchers: []*storepb.LabelMatcher{{Type: storepb.LabelMatcher_RE, Name: "a", Value: long}},
	})
	require.NoError(t, err)
	_, err = in.Recv()
	require.Equal(t, codes.InvalidArgument, status.Code(err), err)
}
