// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/samplefile"
)

type unreadableSeries struct{ storage.Series }

func (unreadableSeries) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	return unreadableIterator{chunkenc.NewNopIterator()}
}

type unreadableIterator struct{ chunkenc.Iterator }

func (unreadableIterator) Err() error { return errors.New("bad chunk") }

func TestABrokenExportLeadsToItsCause(t *testing.T) {
	source := newBulkySource()
	source.series[len(source.series)/2] = unreadableSeries{source.series[len(source.series)/2]}
	export := serveSource(t, source).URL + "/api/v1/export"
	params := url.Values{"match[]": {"m"}}
	request := func() (*http.Response, string, error) {
		res, err := http.PostForm(export, params)
		require.NoError(t, err)
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		return res, string(body), err
	}
	res, body, err := request()
	require.True(t, res.Uncompressed)
	require.Error(t, err)
	require.True(t, strings.HasSuffix(body, samplefile.LineEnd))

	lastLine := body[strings.LastIndex(body, `{"metric"`):]
	series, timestamp, err := samplefile.LastSample([]byte(lastLine))
	require.NoError(t, err)
	after, err := series.MarshalJSON()
	require.NoError(t, err)
	params.Set("after", string(after))
	params.Set("after_timestamp", strconv.FormatInt(timestamp, 10))
	_, body, err = request()
	require.NoError(t, err)
	require.Contains(t, body, "bad chunk")
}
