// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/kubernetes"
)

func TestConfigWithoutCredentials(t *testing.T) {
	complete := func(c Config) (Config, error) {
		c.Dir, c.OnFatal = t.TempDir(), func(error) {}
		return c.withDefaults()
	}
	for name, c := range map[string]Config{
		"peers":       {Peers: []string{"127.0.0.1:9192"}, ListenAddress: "127.0.0.1:9190"},
		"siblings":    {Siblings: &kubernetes.Set{}},
		"three nodes": {BootstrapExpect: 3},
	} {
		_, err := complete(c)
		require.ErrorContains(t, err, "needs credentials", name)
	}
	alone, err := complete(Config{})
	require.NoError(t, err)
	require.Equal(t, "127.0.0.1:9190", alone.ListenAddress)
}
