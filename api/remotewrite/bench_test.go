// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/solo"
)

// BenchmarkDecode decodes a request for known series into a batch.
func BenchmarkDecode(b *testing.B) {
	for name, v2 := range map[string]bool{"1.0": false, "2.0": true} {
		b.Run(name, func(b *testing.B) {
			n := solo.New(b, entry.Settings{}, storage.Options{})
			body, err := requestV2(2000, 1, 1000).OptimizedMarshal(nil)
			require.NoError(b, err)
			if !v2 {
				body = marshal(b, requestV1(2000, 1, 1000))
			}
			var d remotewrite.Decoder
			decode := func() *fsm.Batch {
				batch := n.FSM.NewBatch()
				_, err := d.Decode(batch, v2, body, testMaxTime, testMaxLabel)
				require.NoError(b, err)
				return batch
			}
			_, err = decode().Commit(b.Context(), n)
			require.NoError(b, err)
			if body = marshal(b, requestV1(2000, 1, 2000)); v2 {
				body, err = requestV2(2000, 1, 2000).OptimizedMarshal(nil)
				require.NoError(b, err)
			}
			for b.Loop() {
				decode().Release()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/2000, "ns/sample")
		})
	}
}

// BenchmarkHandler measures a whole request except for HTTP and Raft: decompression, decoding,
// batching, and encoding and applying the log entry.
func BenchmarkHandler(b *testing.B) {
	v1, v2 := requestV1(2000, 1, 0), requestV2(2000, 1, 0)
	b.Run("1.0", func(b *testing.B) {
		benchmarkHandler(b, typeV1, func(t int64) []byte {
			for i := range v1.Timeseries {
				v1.Timeseries[i].Samples[0].Timestamp = t
			}
			return marshal(b, v1)
		})
	})
	b.Run("2.0", func(b *testing.B) {
		benchmarkHandler(b, typeV2, func(t int64) []byte {
			for i := range v2.Timeseries {
				v2.Timeseries[i].Samples[0].Timestamp = t
			}
			body, err := v2.OptimizedMarshal(nil)
			require.NoError(b, err)
			return body
		})
	})
}

func benchmarkHandler(b *testing.B, contentType string, body func(t int64) []byte) {
	r := newReceiver(b, nil)
	t := now.UnixMilli()
	next := func() []byte {
		t++
		return snappy.Encode(nil, body(t))
	}
	require.Equal(b, 204, r.post(next(), "Content-Type", contentType).code)
	b.ReportAllocs()
	var spent time.Duration
	for b.Loop() {
		body := next()
		begin := time.Now()
		if a := r.post(body, "Content-Type", contentType); a.code != 204 {
			b.Fatal(a.text)
		}
		spent += time.Since(begin)
	}
	b.ReportMetric(float64(spent.Nanoseconds())/float64(b.N)/2000, "ns/sample")
}
