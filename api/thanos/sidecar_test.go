// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/deucaliondb/deucalion/api/sidecarpb"
)

// fakeStream records the messages of a call.
type fakeStream[M any] struct {
	grpc.ServerStream
	sent   []*M
	onSend func() error // Optional.
}

func (*fakeStream[M]) Context() context.Context { return context.Background() }

func (s *fakeStream[M]) Send(m *M) error {
	s.sent = append(s.sent, m)
	if s.onSend != nil {
		return s.onSend()
	}
	_, err := proto.Marshal(any(m).(proto.Message))
	return err
}

type targetStream = fakeStream[sidecarpb.TargetsResponse]

func serving(h http.HandlerFunc) *server {
	return &server{api: h, externalLabels: func() labels.Labels { return labels.FromStrings("shard", "1") }}
}

func responding(code int, body string) *server {
	return serving(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(code)
		_, _ = io.WriteString(w, body)
	})
}

// repeat joins n entries, each formatted with its index.
func repeat(n int, format string) string {
	entries := make([]string, n)
	for i := range entries {
		entries[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(entries, ",")
}

// targetList returns a response with n active and n dropped targets.
func targetList(n int) string {
	list := repeat(n, `{"discoveredLabels":{"i":"%d","shard":"own"},"health":"unknown","lastScrape":"0001-01-01T00:00:00Z"}`)
	return `{"data":{"activeTargets":[` + list + `],"droppedTargets":[` + list + `],"droppedTargetCounts":{"a":1}}}`
}

func TestBatchesKeepEveryEntry(t *testing.T) {
	for _, n := range []int{0, 1, batchSize, batchSize + 1, 1234} {
		var targets targetStream
		require.NoError(t, responding(http.StatusOK, targetList(n)).Targets(nil, &targets))
		var all sidecarpb.TargetBatch
		for _, m := range targets.sent {
			require.LessOrEqual(t, len(m.GetTargets().GetActive()), batchSize)
			proto.Merge(&all, m.GetTargets())
		}
		require.Len(t, all.GetActive(), n)
		require.Len(t, all.GetDropped(), n)
		for i, target := range all.GetActive() {
			require.Equal(t, encodeLabels(labels.FromStrings("i", fmt.Sprint(i), "shard", "1")), target.GetDiscoveredLabels())
			require.Equal(t, sidecarpb.Target_UNKNOWN, target.GetHealth())
		}

		var metadata fakeStream[sidecarpb.MetadataResponse]
		require.NoError(t, responding(http.StatusOK, `{"data":{`+repeat(n, `"m%d":[{"type":"gauge"}]`)+`}}`).MetricMetadata(nil, &metadata))
		families := 0
		for _, m := range metadata.sent {
			families += len(m.GetMetadata().GetFamilies())
		}
		require.Equal(t, n, families)
	}
}

func TestPartialResponse(t *testing.T) {
	s := responding(http.StatusOK, `{"data":{"activeTargets":[{}]},"warnings":["node n2: timed out"]}`)
	var out targetStream
	require.NoError(t, s.Targets(nil, &out))
	require.Len(t, out.sent[0].GetTargets().GetActive(), 1)
	require.Equal(t, "node n2: timed out", out.sent[1].GetWarning())

	err := s.Targets(&sidecarpb.TargetsRequest{PartialResponse: sidecarpb.PartialResponse_ABORT}, &out)
	require.Equal(t, codes.Unavailable, status.Code(err))
	require.ErrorContains(t, err, "node n2: timed out")
}

func TestErrors(t *testing.T) {
	for httpCode, want := range map[int]codes.Code{400: codes.InvalidArgument, 422: codes.ResourceExhausted, 500: codes.Internal, 503: codes.Unavailable} {
		for _, body := range []string{`{"status":"error","error":"cause"}`, "cause\n"} {
			require.ErrorIs(t, responding(httpCode, body).Targets(nil, &targetStream{}), status.Error(want, "cause"))
		}
	}
}

// A response can end at any byte, for example if the leader crashes.
func TestInterruptedResponseFails(t *testing.T) {
	const (
		rules     = `{"data":{"groups":[{"rules":[{"labels":{"a":"` + "\xff" + `"},"alerts":[{"state":"firing"},{}]}],"interval":1.5},{}]}}`
		metadata  = `{"data":{"a":[{"type":"gauge"}],"b":[{"help":"h"}]},"warnings":["w"]}`
		exemplars = `{"status":"success","data":[{"seriesLabels":{},"exemplars":[{"value":"NaN","timestamp":1.001}]},{}]}`
	)
	for body, get := range map[string]func(*server) error{
		targetList(2): func(s *server) error { return s.Targets(nil, &targetStream{}) },
		rules:         func(s *server) error { return s.Rules(nil, &fakeStream[sidecarpb.RulesResponse]{}) },
		metadata:      func(s *server) error { return s.MetricMetadata(nil, &fakeStream[sidecarpb.MetadataResponse]{}) },
		exemplars:     func(s *server) error { return s.Exemplars(nil, &fakeStream[sidecarpb.ExemplarsResponse]{}) },
	} {
		require.NoError(t, get(responding(http.StatusOK, body)))
		for n := range len(body) {
			err := get(serving(func(w http.ResponseWriter, _ *http.Request) {
				_, _ = io.WriteString(w, body[:n])
				panic(http.ErrAbortHandler)
			}))
			require.Equal(t, codes.Unavailable, status.Code(err), body[:n])
		}
	}
}

func TestFailedSendEndsTheHandler(t *testing.T) {
	var writeErr error
	s := serving(func(w http.ResponseWriter, _ *http.Request) { _, writeErr = io.WriteString(w, targetList(1000)) })
	gone := errors.New("gone")
	out := targetStream{onSend: func() error { return gone }}
	require.ErrorIs(t, s.Targets(nil, &out), gone)
	require.Len(t, out.sent, 1)
	require.ErrorIs(t, writeErr, io.ErrClosedPipe)
}

// A handler must be able to free its memory while the client does not read.
func TestWriteDeadlineEndsTheHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ended := make(chan error)
		s := serving(func(w http.ResponseWriter, _ *http.Request) {
			defer close(ended)
			time.AfterFunc(time.Second, func() { _ = http.NewResponseController(w).SetWriteDeadline(time.Now()) })
			_, _ = io.WriteString(w, targetList(1000))
		})
		err := s.Targets(nil, &targetStream{onSend: func() error { return <-ended }})
		require.Equal(t, codes.Unavailable, status.Code(err))
	})
}

func TestFormatTime(t *testing.T) {
	require.Equal(t, "-1.001", formatTime(-1001))
	require.Equal(t, "9007199254740.992", formatTime(math.MaxInt64))
}
