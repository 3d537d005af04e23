// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A node with a key stores counters as scraped even while it is alone, so that they do not jump when
// other nodes join it and take over its targets.
func TestSynthesisOnlyWithoutPeers(t *testing.T) {
	t.Parallel()
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		fmt.Fprint(w, "# TYPE hits_total counter\nhits_total 42\n")
	}))
	defer target.Close()
	file := filepath.Join(t.TempDir(), "c.yml")
	config := "scrape_configs: [{job_name: j, scrape_interval: 1s, static_configs: [{targets: ['%s']}]}]"
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, config, target.Listener.Addr()), 0o600))
	sampleValue := regexp.MustCompile(`"value":\[[\d.]+,"(\w+)"`)

	for _, c := range []struct {
		flags       []string
		want        string
		synthesizes bool
	}{{nil, "0", true}, {[]string{keyFlag(t)}, "42", false}} {
		p := launch(t, t.TempDir(), append(c.flags, "--config.file="+file, "--enable-feature=st-synthesis")...)
		base := p.ready(t)
		var sample []string
		require.Eventually(t, func() bool {
			_, text, _ := get(base + "/api/v1/query?query=hits_total")
			sample = sampleValue.FindStringSubmatch(text)
			return sample != nil
		}, time.Minute, 100*time.Millisecond)
		require.Equal(t, c.want, sample[1])
		_, features, err := get(base + "/api/v1/features")
		require.NoError(t, err)
		require.Equal(t, c.synthesizes, strings.Contains(features, "st-synthesis"))
		require.Equal(t, !c.synthesizes, strings.Contains(p.log.String(), `has no effect" option=st-synthesis`))
	}
}
