// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReadinessWithoutConfiguration(t *testing.T) {
	for name, c := range map[string]struct {
		absence
		unready bool
	}{
		"new cluster":                 {absence{}, false},
		"during the first push":       {absence{pushed: true, sawNewCluster: true}, false},
		"last to load the first push": {absence{pushed: true, agreed: true, sawNewCluster: true}, false},
		"first push fails here":       {absence{pushed: true, sawNewCluster: true, failure: new("full")}, true},
		"new or wiped node":           {absence{pushed: true, agreed: true}, true},
		"others read files":           {absence{agreed: true, sawNewCluster: true}, true},
	} {
		_, unready := c.describe()
		require.Equal(t, c.unready, unready, name)
	}
}
