// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/deucaliondb/deucalion/test/framework/local"
)

// Positions in productNames and in the servers of withProducts.
const (
	deucalionIndex = iota
	stockIndex
	victoriaIndex
)

var productNames = []string{"Deucalion", "Prometheus", "VictoriaMetrics"}

// withProducts calls f while one node, a stock Prometheus and, if configured, a VictoriaMetrics run.
func (o *Options) withProducts(ctx context.Context, dir string, f func([]*local.Server) error) error {
	var servers []*local.Server
	for i, bin := range []string{o.Bin, ""} {
		s, stop, err := o.newSingle(bin, filepath.Join(dir, fmt.Sprint(i)))
		if err != nil {
			return err
		}
		defer stop()
		servers = append(servers, s)
	}
	if o.Victoria != "" {
		s, stop, err := newVictoria(o.Victoria, filepath.Join(dir, "victoria"), "-search.disableAutoCacheReset")
		if err != nil {
			return err
		}
		defer stop()
		servers = append(servers, s)
	}
	for _, s := range servers {
		if _, err := startAndWait(ctx, s); err != nil {
			return err
		}
	}
	return f(servers)
}
