// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package disks_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	// timeout limits every wait. Retention can pause for a minute between two purges.
	timeout = 3 * time.Minute
	// pollInterval is long because several cases share the CPUs.
	pollInterval = 500 * time.Millisecond

	diskLow = "deucalion_storage_disk_low"
)

// site is a cluster with its disks, load balancer, sender and Alertmanager. Only the goroutine of
// the test may use it.
type site struct {
	t     *testing.T
	began time.Time
	dir   string

	cluster  *local.Cluster
	low      []*local.Server // The nodes whose disks fill up.
	bucket   volume
	balancer *client.Client
	alerting *alerting
	// otherProgram takes whatever has been freed on the low disks, unless it is nil.
	otherProgram func()

	retention  string // The fields of storage.tsdb.retention in the configuration file.
	monitoring string // The sections for scraping and alerting.

	batches  int // The acknowledged requests with recent samples.
	restarts int
}

// newSite prepares a site, and starts everything except the nodes.
func newSite(t *testing.T, nodes int) *site {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root to mount file systems")
	}
	t.Parallel()
	s := &site{t: t, began: time.Now(), dir: t.TempDir(), bucket: mount(t, t.TempDir())}
	// Mounted before the cluster is prepared, so that the nodes stop before their disks vanish.
	for i := range nodes {
		dir := filepath.Join(s.dir, fmt.Sprint("n", i+1))
		require.NoError(t, os.Mkdir(dir, 0o700))
		mount(t, dir)
	}
	s.cluster = harness.Prepare(t, local.ClusterOptions{Dir: s.dir, Nodes: nodes, Flags: []string{"--config.file=" + s.writeConfig()}})
	t.Cleanup(s.reportFailure)
	s.balancer = harness.LaunchBalancer(t, "../../../deploy/compose/haproxy.cfg", s.cluster.Nodes).Client()
	t.Cleanup(s.balancer.Close)
	s.startAlertmanager()
	return s
}

func (s *site) writeFile(name, text string) (path string) {
	path = filepath.Join(s.dir, name)
	require.NoError(s.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (s *site) writeConfig() (path string) {
	return s.writeFile("prometheus.yml", fmt.Sprintf(`
global: {scrape_interval: 2s, evaluation_interval: 2s, external_labels: {cluster: eu1}}
storage: {tsdb: {retention: {%s}}}
%s`, s.retention, s.monitoring))
}

func (s *site) reload() {
	s.writeConfig()
	for _, n := range s.cluster.Nodes {
		require.NoError(s.t, n.Reload())
	}
}

// configureBucket gives the nodes a bucket and a short retention, from their next start on.
func (s *site) configureBucket() {
	s.retention = shortRetention
	s.writeConfig()
	file := s.writeFile("bucket.yml", fmt.Sprintf("type: FILESYSTEM\nconfig: {directory: %q}\n", s.bucket))
	for _, n := range s.cluster.Nodes {
		n.AddFlags("--objstore.config-file=" + file)
	}
}

// await is like retry, and logs when the wait has ended.
func (s *site) await(what string, f func(context.Context) error) {
	s.t.Helper()
	s.retry(what, f)
	s.t.Logf("%s %s", time.Now().UTC().Format(time.TimeOnly), what)
}

// retry calls f until it succeeds, and checks the notifications meanwhile. Every request to HAProxy
// needs it, because on a busy machine a late health check aborts the requests to a healthy node.
func (s *site) retry(what string, f func(context.Context) error) {
	s.t.Helper()
	for deadline := time.Now().Add(timeout); ; time.Sleep(pollInterval) {
		if s.otherProgram != nil {
			s.otherProgram()
		}
		s.supervise()
		require.NoError(s.t, s.alerting.check(), "waiting for %s", what)
		err := f(s.t.Context())
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("waiting for %s: %v", what, err)
		}
	}
}

// supervise starts the nodes that have exited.
func (s *site) supervise() {
	for _, n := range s.cluster.Nodes {
		if !n.Running() {
			s.t.Logf("%s has exited", n.Name)
			s.start(n)
		}
	}
}

func (s *site) start(n *local.Server) {
	s.restarts++
	require.LessOrEqual(s.t, s.restarts, 2*len(s.cluster.Nodes), "%s is in a crash loop", n.Name)
	require.NoError(s.t, n.Start())
}

// awaitStatus waits until a GET request to n returns the status.
func (s *site) awaitStatus(n *local.Server, path string, status int) {
	s.t.Helper()
	cl := n.Client()
	defer cl.Close()
	s.retry(fmt.Sprintf("status %d from %s of %s", status, path, n.Name), func(ctx context.Context) error {
		resp, err := cl.Do(ctx, http.MethodGet, path, nil, nil)
		if err == nil && resp.Status != status {
			err = fmt.Errorf("status %d: %s", resp.Status, resp.Body)
		}
		return err
	})
}

// checkDiskLow returns an error unless all of s.low report a low or critical disk, or if want is
// false, none of them.
func (s *site) checkDiskLow(ctx context.Context, want bool) error {
	for _, n := range s.low {
		cl := n.Client()
		metrics, err := cl.Metrics(ctx)
		cl.Close()
		if err != nil {
			return err
		}
		got := metrics.Sum(diskLow)
		if (got > 0) != want {
			return fmt.Errorf("%s is %v on %s", diskLow, got, n.Name)
		}
	}
	return nil
}

func (s *site) quorumHasSpace() bool { return 2*len(s.low) < len(s.cluster.Nodes) }

// reportFailure prints the disk usage of a failed test, and keeps the nodes' logs as artifacts.
func (s *site) reportFailure() {
	if !s.t.Failed() {
		return
	}
	for _, n := range s.cluster.Nodes {
		_, free := volume(n.Dir).space(s.t)
		// The error is ignored because files can vanish during the count.
		usage, _ := exec.Command("du", "-m", "--max-depth=1", n.Dir).Output()
		s.t.Logf("%s has %d MiB free, and uses:\n%s", n.Name, free/mib, usage)
	}
	logs, err := filepath.Glob(filepath.Join(s.dir, "*.log"))
	require.NoError(s.t, err)
	require.NoError(s.t, exec.Command("cp", append(logs, s.t.ArtifactDir())...).Run())
}
