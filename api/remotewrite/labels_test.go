// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

func TestValidateLabelsMatchesPrometheus(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	texts := []string{model.MetricNameLabel, model.MetricNameLabel, "", "a", "b", "é", "\xc3", strings.Repeat("x", 0xa9), strings.Repeat("y", 600)}
	for range 5000 {
		var pairs []string
		for range 2 * random.IntN(4) {
			pairs = append(pairs, texts[random.IntN(len(texts))])
		}
		ls := labels.FromStrings(pairs...)
		_, repeats := ls.HasDuplicateLabelNames()
		valid := ls.Has(model.MetricNameLabel) && ls.IsValid(model.UTF8Validation) && !repeats
		require.Equal(t, valid, validateLabels(ls) == "", "%q", pairs)
	}
}
