// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// A crash is blamed on a large response, but not on targets for which the node is only waiting.
func TestWaitingScrapeIsNotBlamedForCrash(t *testing.T) {
	sent := map[string]string{"silent": "", "streaming": "a 1\n", "large": strings.Repeat("# padding\n", 500_000)}
	var requested sync.Map
	finish := make(chan struct{})
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		job := r.URL.Path[1:]
		if sent[job] != "" {
			_, _ = io.WriteString(w, sent[job]) // A failure would leave the large response unblamed.
			_ = http.NewResponseController(w).Flush()
		}
		requested.Store(job, true)
		<-finish
	}))
	defer target.Close()
	defer close(finish)
	yaml := "global: {scrape_interval: 2s, scrape_timeout: 2s}\nscrape_configs:\n"
	for job := range sent {
		yaml += fmt.Sprintf("- {job_name: %s, metrics_path: /%s, static_configs: [{targets: ['%s']}]}\n", job, job, target.Listener.Addr())
	}
	dir := t.TempDir()
	file, _ := quarantine.OpenInflight(filepath.Join(dir, "work"), func(err error) { t.Error(err) })
	t.Cleanup(func() { require.NoError(t, file.Close()) })
	lone := testnode.Lone("n1")
	q := quarantine.New(quarantine.Options{
		Roster: lone, RPC: lone, Reporter: lone, Dir: dir, File: file, Logger: testnode.Logger(t), Registerer: prometheus.NewRegistry(),
	})
	q.Start()
	t.Cleanup(func() { require.NoError(t, q.Stop()) })
	startSingleNode(t, yaml, func(o *scrape.Options) { o.Suspects = q })

	// blamed returns what a node would find after a crash at this moment.
	blamed := func() (names string) {
		content, err := os.ReadFile(filepath.Join(dir, "work"))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(dir, "crashed"), content, 0o600))
		restarted, crash := quarantine.OpenInflight(filepath.Join(dir, "crashed"), func(err error) { t.Error(err) })
		require.NoError(t, restarted.Close())
		return fmt.Sprint(crash.Doing)
	}
	for deadline := time.Now().Add(testnode.Timeout); ; time.Sleep(20 * time.Millisecond) {
		_, silent := requested.Load("silent")
		_, streaming := requested.Load("streaming")
		names := blamed()
		require.NotContains(t, names, "/silent")
		require.NotContains(t, names, "/streaming")
		if silent && streaming && strings.Contains(names, "/large") {
			return
		}
		require.True(t, time.Now().Before(deadline), "the large response is not tracked")
	}
}
