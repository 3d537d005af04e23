// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// SIGHUP and a changed file both trigger a reload. An invalid file leaves the old configuration in
// effect and is reported.
func TestReload(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "c.yml")
	write := func(text string) { require.NoError(t, os.WriteFile(file, []byte(text), 0o600)) }
	write("global: {scrape_interval: 11s}")
	p := launch(t, t.TempDir(), "--config.file="+file, "--config.auto-reload", "--config.auto-reload-interval=1s")
	base := p.ready(t)
	inEffect := func(interval string, ok bool) func() bool {
		return func() bool {
			_, text, err := get(base + "/api/v1/status/config")
			require.NoError(t, err)
			_, info, err := get(base + "/api/v1/status/runtimeinfo")
			require.NoError(t, err)
			var resp struct {
				Data struct{ ReloadConfigSuccess bool }
			}
			require.NoError(t, json.Unmarshal([]byte(info), &resp))
			return strings.Contains(text, "scrape_interval: "+interval) && resp.Data.ReloadConfigSuccess == ok
		}
	}
	require.True(t, inEffect("11s", true)())
	hash := func() string {
		_, text, err := get(base + "/api/v1/cluster")
		require.NoError(t, err)
		_, rest, found := strings.Cut(text, `"config_hash":"`)
		require.True(t, found, text)
		return rest[:16]
	}
	first := hash()

	write("global: {scrape_interval: 12s}")
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGHUP))
	require.Eventually(t, inEffect("12s", true), 60*time.Second, 50*time.Millisecond)
	require.Eventually(t, func() bool { return hash() != first }, 60*time.Second, 50*time.Millisecond)

	write("global: {scrape_interval: 13s}\nstorage: {tsdb: {out_of_order_time_window: 10m}}")
	require.Eventually(t, inEffect("13s", true), 60*time.Second, 50*time.Millisecond, "the change is detected automatically")

	write("global: {scrape_interval: nonsense}")
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGHUP))
	require.Eventually(t, inEffect("13s", false), 60*time.Second, 50*time.Millisecond)
	_, metrics, err := get(base + "/metrics")
	require.NoError(t, err)
	require.Contains(t, metrics, "prometheus_config_last_reload_successful 0")
	require.Contains(t, metrics, "deucalion_config_hash_info{hash=")
}

// The replicated settings are in effect as soon as /-/reload responds, rather than after the next
// run of the leader's periodic tasks.
func TestReloadAppliesSettingsSynchronously(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yml")
	write := func(text string) { require.NoError(t, os.WriteFile(file, []byte(text), 0o600)) }
	write("")
	p := launch(t, t.TempDir(), "--config.file="+file, "--web.enable-lifecycle")
	base := p.ready(t)
	now := time.Now()
	require.Equal(t, 204, writeAt(t, base, "m", now, 1))
	for i := range 3 {
		late := now.Add(-time.Duration(i+1) * time.Minute)
		for window, code := range map[string]int{"0s": 400, "30m": 204} {
			write("storage: {tsdb: {out_of_order_time_window: " + window + "}}")
			res, err := http.Post(base+"/-/reload", "", nil)
			require.NoError(t, err)
			require.NoError(t, res.Body.Close())
			require.Equal(t, 200, res.StatusCode)
			if code == 400 {
				late = late.Add(time.Second)
			}
			require.Equal(t, code, writeAt(t, base, "m", late, 1), "out-of-order sample with a window of %s", window)
		}
	}
}

func TestReloadWithoutWindowRestoresDefault(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yml")
	require.NoError(t, os.WriteFile(file, []byte("storage: {tsdb: {out_of_order_time_window: 0s}}"), 0o600))
	base := launch(t, t.TempDir(), "--config.file="+file, "--web.enable-lifecycle").ready(t)
	now := time.Now()
	require.Equal(t, 204, writeAt(t, base, "m", now, 1))
	require.Equal(t, 400, writeAt(t, base, "m", now.Add(-time.Minute), 1))

	require.NoError(t, os.WriteFile(file, nil, 0o600))
	res, err := http.Post(base+"/-/reload", "", nil)
	require.NoError(t, err)
	require.NoError(t, res.Body.Close())
	require.Equal(t, 200, res.StatusCode)
	require.Equal(t, 204, writeAt(t, base, "m", now.Add(-59*time.Minute), 1))
	require.Equal(t, 400, writeAt(t, base, "m", now.Add(-61*time.Minute), 1))
}

var hashMetric = regexp.MustCompile(`deucalion_config_hash_info\{hash="(\w+)"\} 1`)

// Each node reports the hash of its own configuration, both in its metric and in /api/v1/cluster on
// every node. A reload that one component rejects leaves the hash unchanged.
func TestNodesWithDifferentConfigurations(t *testing.T) {
	if testing.Short() {
		t.Skip("starts two processes")
	}
	dir := t.TempDir()
	write := func(i int, text string) string {
		file := filepath.Join(dir, fmt.Sprint(i, ".yml"))
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		return file
	}
	addresses := []string{fmt.Sprintf("127.0.0.1:%d", freePort(t)), fmt.Sprintf("127.0.0.1:%d", freePort(t))}
	var nodes []*process
	for i := range addresses {
		nodes = append(nodes, launch(t, t.TempDir(), "--cluster.bootstrap-expect=2", keyFlag(t), fmt.Sprint("--node.id=n", i), "--cluster.listen-address="+addresses[i],
			"--cluster.peer="+addresses[0], "--cluster.peer="+addresses[1], "--config.file="+write(i, fmt.Sprintf("global: {scrape_interval: 1%[1]ds, external_labels: {replica: n%[1]d}}", i))))
	}
	bases := []string{nodes[0].ready(t), nodes[1].ready(t)}
	// ownHash waits until the metric of node i has a hash other than previous, and returns it.
	ownHash := func(i int, previous string) (hash string) {
		require.Eventually(t, func() bool {
			_, text, err := get(bases[i] + "/metrics")
			found := hashMetric.FindAllStringSubmatch(text, -1)
			if err != nil || len(found) != 1 || found[0][1] == previous {
				return false
			}
			hash = found[0][1]
			return true
		}, 60*time.Second, 50*time.Millisecond)
		return hash
	}
	// allReport returns a condition that holds once every node reports the given hashes.
	allReport := func(want map[string]string) func() bool {
		return func() bool {
			for _, base := range bases {
				_, text, err := get(base + "/api/v1/cluster")
				var resp struct{ Data api.ClusterStatus }
				if err != nil || json.Unmarshal([]byte(text), &resp) != nil {
					return false
				}
				got := map[string]string{}
				for _, n := range resp.Data.Nodes {
					got[n.ID] = protocol.ConfigHashField.Get(n).Value
				}
				if !maps.Equal(got, want) {
					return false
				}
			}
			return true
		}
	}
	first, second := ownHash(0, ""), ownHash(1, "")
	require.NotEqual(t, first, second)
	require.Eventually(t, allReport(map[string]string{"n0": first, "n1": second}), 60*time.Second, 50*time.Millisecond)

	// Both nodes use the external labels of one node, and the other node warns about the
	// difference.
	require.Eventually(t, func() bool {
		_, a, errA := get(bases[0] + "/api/v1/status/config")
		_, b, errB := get(bases[1] + "/api/v1/status/config")
		replica := regexp.MustCompile(`replica: \w+`)
		return errors.Join(errA, errB) == nil && replica.FindString(a) != "" && replica.FindString(a) == replica.FindString(b)
	}, 60*time.Second, 50*time.Millisecond)
	require.Contains(t, nodes[0].log.String()+nodes[1].log.String(), "label=replica in_file=")
	_, a, _ := get(bases[0] + "/api/v1/notifications")
	_, b, _ := get(bases[1] + "/api/v1/notifications")
	require.Contains(t, a+b, "differ from those of the cluster")

	write(0, fmt.Sprintf("global: {scrape_interval: 13s, query_log_file: %q}", filepath.Join(dir, "no", "such", "directory")))
	require.NoError(t, nodes[0].cmd.Process.Signal(syscall.SIGHUP))
	require.Eventually(t, func() bool {
		_, text, err := get(bases[0] + "/metrics")
		return err == nil && strings.Contains(text, "prometheus_config_last_reload_successful 0")
	}, 60*time.Second, 50*time.Millisecond)
	require.Eventually(t, func() bool { return strings.Contains(nodes[0].log.String(), "query_engine") }, 60*time.Second, 50*time.Millisecond)
	require.Equal(t, first, ownHash(0, ""))

	write(0, "global: {scrape_interval: 13s}")
	require.NoError(t, nodes[0].cmd.Process.Signal(syscall.SIGHUP))
	require.Eventually(t, allReport(map[string]string{"n0": ownHash(0, first), "n1": second}), 60*time.Second, 50*time.Millisecond)
}
