// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"testing/iotest"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
)

func TestHeaderSpellings(t *testing.T) {
	v1 := snappy.Encode(nil, marshal(t, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{series("a", at(0, 1))}}))
	v2 := snappy.Encode(nil, marshal(t, requestV2(1, 1, now.UnixMilli())))
	for contentType, body := range map[string][]byte{
		`application/x-protobuf; proto=io.prometheus.write.v2.Request`:                v2,
		`application/x-protobuf ;charset=utf-8; proto=io.prometheus.write.v2.Request`: v2,
		`Application/X-Protobuf;Proto="io.prometheus.write.v2.Request"`:               v2,
		`application/x-protobuf;proto=io.prometheus.write.v2.Request;invalid`:         v2,
		`application/x-protobuf; proto=prometheus.WriteRequest`:                       v1,
		`application/x-protobuf;`:                  v1,
		`application/x-protobuf;sender=not quoted`: v1,
	} {
		r := newReceiver(t, nil)
		a := r.post(body, "Content-Type", contentType, "Content-Encoding", "Snappy")
		require.Equal(t, 204, a.code, "%s: %s", contentType, a.text)
		require.NotEmpty(t, r.dump(t), contentType)
	}
}

// A sender drops the data after a 400, which is only right if the body itself is damaged.
func TestInterruptedBodyIsRetryable(t *testing.T) {
	r := newReceiver(t, nil)
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	_, err := io.WriteString(w, `{"resourceMetrics": []}`)
	require.NoError(t, err)
	require.NoError(t, w.Close())
	for name, tc := range map[string]struct {
		handler  http.Handler
		encoding string
		received []byte
	}{
		"remote write": {r.handler, "snappy", []byte{0x10}},
		"OTLP":         {r.otlp, "", []byte{0x0a}},
		"gzip header":  {r.otlp, "GZIP", zipped.Bytes()[:5]},
		"gzip data":    {r.otlp, "x-gzip", zipped.Bytes()[:15]},
	} {
		for end, code := range map[error]int{os.ErrDeadlineExceeded: 503, io.ErrUnexpectedEOF: 503, io.EOF: 400} {
			body := io.MultiReader(bytes.NewReader(tc.received), iotest.ErrReader(end))
			req := httptest.NewRequest(http.MethodPost, "/", body)
			req.Header.Set("Content-Type", typeV1)
			req.Header.Set("Content-Encoding", tc.encoding)
			got := httptest.NewRecorder()
			tc.handler.ServeHTTP(got, req)
			require.Equal(t, code, got.Code, "%s, %v: %s", name, end, got.Body)
		}
	}
}
