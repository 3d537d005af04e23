// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package clients_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestFederation checks that every node serves the latest samples of the matching series on
// /federate.
func TestFederation(t *testing.T) {
	onSoloAndFollower(t, func(t *testing.T, n *local.Server, others []*local.Server) {
		at := write(t, n, "m", 3)
		for _, s := range append(others, n) {
			c := s.Client().At(client.Linearizable)
			resp, err := c.Do(t.Context(), http.MethodGet, "/federate?"+url.Values{"match[]": {`m{i=~"1|2"}`}}.Encode(), nil, nil)
			c.Close()
			require.NoError(t, err)
			require.NoError(t, resp.Err())
			parser := expfmt.NewTextParser(model.UTF8Validation)
			families, err := parser.TextToMetricFamilies(strings.NewReader(string(resp.Body)))
			require.NoError(t, err, "%s", resp.Body)
			require.Len(t, families["m"].GetMetric(), 2, "%s", resp.Body)
			require.Equal(t, at.UnixMilli(), families["m"].GetMetric()[0].GetTimestampMs())
		}
	})
}
