// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

// scraper is a stock Prometheus that remote-writes, and whose targets can be changed at run time.
type scraper struct {
	*local.Stock

	targets string // Directory with one file_sd target file per job.
}

// newScraper starts a Prometheus that scrapes every second and remote-writes to receiver, with the
// default queue configuration.
func newScraper(t *testing.T, receiver *local.Server, jobs map[string][]string) *scraper {
	t.Helper()
	s := &scraper{targets: t.TempDir()}
	yaml := fmt.Sprintf("global: {scrape_interval: 1s, scrape_timeout: 1s}\n"+
		"remote_write: [{url: 'http://%s/api/v1/write'}]\nscrape_configs:\n", receiver.Addr)
	for job, addrs := range jobs {
		s.setTargets(t, job, addrs)
		yaml += fmt.Sprintf("- {job_name: %s, file_sd_configs: [{files: ['%s'], refresh_interval: 1s}]}\n", job, s.file(job))
	}
	s.Stock = harness.Stock(t, local.StockOptions{Config: yaml})
	return s
}

func (s *scraper) file(job string) string { return filepath.Join(s.targets, job+".json") }

// setTargets replaces the targets of a job. Prometheus writes stale markers for removed targets.
func (s *scraper) setTargets(t *testing.T, job string, addrs []string) {
	t.Helper()
	groups := []map[string][]string{}
	if len(addrs) > 0 {
		groups = append(groups, map[string][]string{"targets": addrs})
	}
	text, err := json.Marshal(groups)
	require.NoError(t, err)
	next := s.file(job) + ".next"
	require.NoError(t, os.WriteFile(next, text, 0o644))
	require.NoError(t, os.Rename(next, s.file(job)))
}

// newExporter starts Debian's node exporter.
func newExporter(t *testing.T) *local.Server {
	t.Helper()
	ports := &freeport.Ports{}
	t.Cleanup(ports.Release)
	e, err := local.NewProgram("prometheus-node-exporter", t.TempDir(), ports, func(addr string) []string {
		return []string{"--web.listen-address=" + addr}
	})
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := e.Kill(); err != nil {
			t.Error(err)
		}
	})
	require.NoError(t, e.Start())
	return e
}

// staleMarker is the bit pattern of the NaN that marks a series as stale.
const staleMarker = 0x7ff0000000000002

// checkAllStale returns an error unless every series ends with a stale marker.
func checkAllStale(data client.Data) error {
	for _, key := range data.Keys() {
		if samples := data[key]; len(samples) == 0 || samples[len(samples)-1].Bits != staleMarker {
			return fmt.Errorf("%w: %s", errNotStale, key)
		}
	}
	return nil
}
