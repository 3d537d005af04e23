// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"testing"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"
)

func TestScrapeConfigOf(t *testing.T) {
	want := &config.ScrapeConfig{JobName: "app"}
	got, err := ScrapeConfigOf(scrape.NewTarget(labels.FromStrings("job", "other"), want, nil, nil))
	require.NoError(t, err)
	require.Same(t, want, got)
}
