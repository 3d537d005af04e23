// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"math"
	"net/http"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/storage/gaps"
)

// readAsPrograms reads a metric in each way that has no place for a warning in its body.
func (i *instance) readAsPrograms(t *testing.T, metric, params string, header ...string) map[string]response {
	read := func(kind prompb.ReadRequest_ResponseType) response {
		body := readRequest(t, 0, math.MaxUint32, []prompb.ReadRequest_ResponseType{kind}, &prompb.LabelMatcher{Name: "__name__", Value: metric})
		return i.do(http.MethodPost, "/api/v1/read?"+params, body, header...)
	}
	return map[string]response{
		"federation":      i.get("/federate?match[]="+metric+"&"+params, header...),
		"export":          i.get("/api/v1/export?match[]="+metric+"&"+params, header...),
		"read of samples": read(prompb.ReadRequest_SAMPLES),
		"read of chunks":  read(prompb.ReadRequest_STREAMED_XOR_CHUNKS),
	}
}

// firstStoreResponse returns the first message of a Series call for a metric.
func firstStoreResponse(t *testing.T, client storepb.StoreClient, metric string) *storepb.SeriesResponse {
	stream, err := client.Series(callContext(t), &storepb.SeriesRequest{
		MaxTime: math.MaxInt64, Matchers: []*storepb.LabelMatcher{{Name: "__name__", Value: metric}},
	})
	require.NoError(t, err)
	first, err := stream.Recv()
	require.NoError(t, err)
	return first
}

func TestEveryReaderReportsGaps(t *testing.T) {
	const text = "the migration has failed"
	for kind, isGap := range map[gaps.Kind]bool{gaps.Migration: true, gaps.Expired: false} {
		find := func(_, _ int64) []gaps.Gap { return []gaps.Gap{{Kind: kind, To: math.MaxInt64, Text: text}} }
		i := newInstance(t, func(c *api.Config) { c.Gaps = gaps.NewList(gaps.Source{Kinds: kind, Find: find}) })
		i.write(t, "m", 1)
		var want []string
		status := http.StatusOK
		if isGap {
			want, status = []string{text}, http.StatusUnprocessableEntity
		}
		for reader, a := range i.readAsPrograms(t, "m", "") {
			require.Equal(t, status, a.code, reader)
			if isGap {
				require.Contains(t, a.text, text, reader)
			}
		}

		conn, _ := i.dial(t, false)
		client := storepb.NewStoreClient(conn)
		require.Equal(t, isGap, firstStoreResponse(t, client, "m").GetWarning() == text)
		names, err := client.LabelNames(callContext(t), &storepb.LabelNamesRequest{End: math.MaxInt64})
		require.NoError(t, err)
		require.Equal(t, want, names.GetWarnings())
		values, err := client.LabelValues(callContext(t), &storepb.LabelValuesRequest{Label: "__name__", End: math.MaxInt64})
		require.NoError(t, err)
		require.Equal(t, []string{"m"}, values.GetValues())
		require.Equal(t, want, values.GetWarnings())

		backup := i.get("/api/v1/admin/tsdb/partitions").json(t)["data"].(map[string]any)
		require.Equal(t, isGap, backup["gaps"] != nil)
	}
}

const islandNotice = "This node has reached no majority."

// newIslandWithReceived returns an island that has the metrics "received" and "scraped".
func newIslandWithReceived(t *testing.T, change func(*api.Config)) *instance {
	i := newInstance(t, func(c *api.Config) {
		c.Ruler = &fakeRuler{received: labels.FromStrings("__name__", "received")}
		c.Status.Island = func() string { return islandNotice }
		change(c)
	})
	i.write(t, "received", 1)
	i.write(t, "scraped", 1)
	require.Equal(t, http.StatusOK, i.get("/-/ready").code)
	i.Set(state{ReadyErr: cluster.ErrNoLeader, NoQuorum: true, ReadIndexErr: cluster.ErrNoLeader})
	return i
}

func TestFallbackRefusesMissedSeries(t *testing.T) {
	const instant = "/api/v1/query?query=sum(scraped)%2Bsum(rate(received[1m]))"
	for name, fallback := range map[string][]string{
		"load balancer":            {"X-Deucalion-Server", "fallback:node1"},
		"earlier file of balancer": {"X-Deucalion-Fallback", "island", "X-Deucalion-Consistency", "local"},
		"last pod":                 nil,
	} {
		t.Run(name, func(t *testing.T) {
			i := newIslandWithReceived(t, func(c *api.Config) { c.Status.LastPod = func() bool { return fallback == nil } })
			a := i.get(instant, fallback...)
			require.Equal(t, http.StatusServiceUnavailable, a.code)
			require.Contains(t, a.text, "use consistency=local")
			require.Empty(t, a.header.Get("Retry-After"), "a load balancer would replace the status after its retries")

			for _, target := range []string{
				"/api/v1/query?query=scraped", instant + "&consistency=local",
				"/api/v1/query_range?query=received&start=0&end=60&step=1", "/api/v1/series?match[]=received",
			} {
				require.Equal(t, http.StatusOK, i.get(target, fallback...).code, target)
			}
			fromUI := slices.Concat(fallback, []string{"X-Deucalion-Shows-Warnings", "true"})
			require.Equal(t, http.StatusOK, i.get(instant, fromUI...).code)
		})
	}
}

func TestChosenLocalLevelReadsMissedSeries(t *testing.T) {
	const instant = "/api/v1/query?query=received"
	fallback := []string{"X-Deucalion-Server", "fallback:node1"}
	i := newIslandWithReceived(t, func(*api.Config) {})
	require.Equal(t, http.StatusOK, i.get(instant, slices.Concat(fallback, []string{"X-Deucalion-Consistency", "local"})...).code)

	i = newIslandWithReceived(t, func(c *api.Config) { c.Reads.Level = readgate.Local })
	require.Equal(t, http.StatusOK, i.get(instant, fallback...).code)
	conn, _ := i.dial(t, false)
	client := storepb.NewStoreClient(conn)
	require.Contains(t, firstStoreResponse(t, client, "received").GetWarning(), "during an outage")
	require.NotNil(t, firstStoreResponse(t, client, "scraped").GetSeries())
}

func TestFallbackForReadersWithoutWarnings(t *testing.T) {
	i := newIslandWithReceived(t, func(*api.Config) {})
	fallback := []string{"X-Deucalion-Server", "fallback:node1"}
	for reader, a := range i.readAsPrograms(t, "received", "", fallback...) {
		require.Equal(t, http.StatusServiceUnavailable, a.code, reader)
	}
	for metric, params := range map[string]string{"scraped": "", "received": "consistency=local"} {
		for reader, a := range i.readAsPrograms(t, metric, params, fallback...) {
			require.Equal(t, http.StatusOK, a.code, reader)
			require.Equal(t, islandNotice, a.header.Get("X-Deucalion-Warning"), reader)
		}
	}
}
