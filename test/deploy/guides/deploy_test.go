// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	scrapes  = 10
	interval = 15 * time.Second // spacing of the stored timestamps; the test does not actually wait
)

// hostDependentAlerts may fire on a healthy cluster, because they depend on the test machine's
// disk.
var hostDependentAlerts = []string{"DeucalionLogWriteSlow", "DeucalionDiskFullSoon"}

// TestAgainstNodes scrapes three nodes under load, and evaluates every dashboard and alert
// expression on the result.
func TestAgainstNodes(t *testing.T) {
	c := harness.New(t, optionalFeatureFlags(t)...)
	harness.Leader(t, c)
	waitForAlertmanager(t, c)
	db := teststorage.New(t)
	have := exposedMetrics{"up": {}}
	now := time.Now()
	for i := range scrapes {
		load(t, c, i)
		for _, n := range c.Nodes {
			scrape(t, n, db, have, now.Add(time.Duration(i+1-scrapes)*interval))
		}
	}
	scrape(t, startNodeWithCertificate(t), teststorage.New(t), have, now)
	eval := evaluator(t, db, now)
	d := readDashboard(t)

	t.Run("dashboard", func(t *testing.T) {
		for _, x := range slices.Concat(d.panelExpressions(), d.variableExpressions(t)) {
			if err := have.check(x.text); err != nil {
				t.Errorf("%s: %v: %s", x.where, err, x.text)
			} else if len(eval(x.text)) == 0 {
				t.Errorf("%s returns no data: %s", x.where, x.text)
			}
		}
	})
	t.Run("alerts", func(t *testing.T) {
		for _, r := range readAlerts(t) {
			if err := have.check(r.Expr); err != nil {
				t.Errorf("%s: %v", r.Alert, err)
			} else if v := eval(r.Expr); len(v) > 0 && !slices.Contains(hostDependentAlerts, r.Alert) {
				t.Errorf("%s fires on a healthy cluster: %s", r.Alert, v)
			}
			checkOperands(t, r.Expr, eval)
		}
	})
}

// checkOperands finds parts of an alert that have no effect on the series of healthy nodes: an "or"
// whose left side always hides the right one, and arithmetic or a comparison that matches no labels.
func checkOperands(t *testing.T, text string, eval func(string) promql.Vector) {
	t.Helper()
	expr, err := newParser().ParseExpr(text)
	require.NoError(t, err)
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		b, ok := node.(*parser.BinaryExpr)
		if !ok || b.VectorMatching == nil {
			return nil
		}
		left, right := len(eval(b.LHS.String())), len(eval(b.RHS.String()))
		unfiltered := *b
		unfiltered.ReturnBool = b.Op.IsComparisonOperator()
		results := len(eval(unfiltered.String()))
		switch {
		case b.Op == parser.LOR && results < left+right:
			t.Errorf("the left side hides the right one: %s", b)
		case !b.Op.IsSetOperator() && min(left, right) > 0 && results == 0:
			t.Errorf("the labels of the two sides do not match: %s", b)
		}
		return nil
	})
}

// optionalFeatureFlags returns flags that enable rules, a remote-write endpoint, an Alertmanager,
// object storage and HA deduplication, because some metrics exist only with those features.
func optionalFeatureFlags(t *testing.T) []string {
	t.Helper()
	store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }))
	t.Cleanup(store.Close)
	config, objects := filepath.Join(t.TempDir(), "prometheus.yml"), filepath.Join(t.TempDir(), "objstore.yml")
	text := "global: {external_labels: {cluster: a}}\nremote_write: [{url: '" + store.URL + "', name: store}]\n" +
		"alerting: {alertmanagers: [{static_configs: [{targets: ['" + store.Listener.Addr().String() + "']}]}]}\n"
	rules, err := filepath.Abs(switchFile)
	require.NoError(t, err)
	text += "rule_files: ['" + rules + "']\n"
	require.NoError(t, os.WriteFile(config, []byte(text), 0o644))
	require.NoError(t, os.WriteFile(objects, []byte("type: FILESYSTEM\nconfig: {directory: '"+t.TempDir()+"'}\n"), 0o644))
	return []string{"--config.file=" + config, "--objstore.config-file=" + objects, "--web.remote-write-receiver.replica-label=replica"}
}

// waitForAlertmanager waits until the leader has discovered its Alertmanager, because the
// notification counters do not exist before then.
func waitForAlertmanager(t *testing.T, c *local.Cluster) {
	t.Helper()
	require.Eventually(t, func() bool {
		return slices.ContainsFunc(c.Nodes, func(n *local.Server) bool {
			cl := n.Client()
			defer cl.Close()
			resp, err := cl.Get(t.Context(), "/metrics", nil)
			return err == nil && bytes.Contains(resp.Body, []byte("prometheus_notifications_dropped_total{"))
		})
	}, time.Minute, 200*time.Millisecond)
}

// load runs one round of writes, queries and admin requests, so that the nodes' metrics have data.
func load(t *testing.T, c *local.Cluster, round int) {
	t.Helper()
	now := time.Now().UnixMilli()
	for i, n := range c.Nodes {
		cl := n.Client().At(client.Linearizable)
		var series []prompb.TimeSeries
		for s := range 100 {
			series = append(series, prompb.TimeSeries{
				Labels:  client.Labels("__name__", "load", "node", n.Name, "s", fmt.Sprint(s)),
				Samples: []prompb.Sample{{Timestamp: now, Value: float64(s)}},
			})
		}
		require.NoError(t, cl.Write(t.Context(), series))
		require.NoError(t, cl.Write(t.Context(), series), "an exact retry must succeed")
		// Each node receives this series from a different HA replica.
		require.NoError(t, cl.Write(t.Context(), []prompb.TimeSeries{{
			Labels: client.Labels("__name__", "shared", "replica", n.Name), Samples: []prompb.Sample{{Timestamp: now, Value: 1}},
		}}))
		if i == 0 { // Few enough rejections that no alert fires.
			series[0].Samples[0].Value++
			require.ErrorIs(t, cl.Write(t.Context(), series[:1]), client.ErrStatus)
		}
		_, err := cl.Query(t.Context(), "sum(load)", now)
		require.NoError(t, err)
		_, err = cl.QueryRange(t.Context(), "sum(load)", now-60_000, now, "15s")
		require.NoError(t, err)
		resp, err := cl.Do(t.Context(), http.MethodGet, "/api/v1/query?query=(", nil, nil)
		require.NoError(t, err)
		require.Equal(t, http.StatusBadRequest, resp.Status)
		cl.Close()
	}
	if round%3 != 0 {
		return
	}
	cl := c.Nodes[round%len(c.Nodes)].Client()
	defer cl.Close()
	require.NoError(t, cl.Delete(t.Context(), url.Values{"match[]": {`load{s="7"}`}}))
	require.NoError(t, cl.Clean(t.Context()))
	_, err := cl.Snapshot(t.Context())
	require.NoError(t, err)
}

// scrape stores the node's current metrics in db with the timestamp at, and records their names in
// have.
func scrape(t *testing.T, n *local.Server, db *teststorage.TestStorage, have exposedMetrics, at time.Time) {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	resp, err := cl.Get(t.Context(), "/metrics", nil)
	require.NoError(t, err)
	p, err := textparse.New(resp.Body, resp.Header.Get("Content-Type"), nil, textparse.ParserOptions{})
	require.NoError(t, err)
	app := db.Appender(t.Context())
	for {
		entry, err := p.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t, err)
		if entry != textparse.EntrySeries {
			continue
		}
		var ls labels.Labels
		p.Labels(&ls)
		b := labels.NewBuilder(ls)
		b.Set("job", "deucalion").Set("instance", n.Addr)
		_, _, v := p.Series()
		have.add(b.Labels())
		_, err = app.Append(0, b.Labels(), at.UnixMilli(), v)
		require.NoError(t, err)
	}
	_, err = app.Append(0, labels.FromStrings(model.MetricNameLabel, "up", "job", "deucalion", "instance", n.Addr), at.UnixMilli(), 1)
	require.NoError(t, err)
	require.NoError(t, app.Commit())
}

func evaluator(t *testing.T, db *teststorage.TestStorage, at time.Time) func(string) promql.Vector {
	engine := promqltest.NewTestEngine(t, false, 5*time.Minute, 1_000_000)
	return func(text string) promql.Vector {
		t.Helper()
		q, err := engine.NewInstantQuery(t.Context(), db, nil, text, at)
		require.NoError(t, err, text)
		res := q.Exec(t.Context())
		require.NoError(t, res.Err, text)
		v, err := res.Vector()
		require.NoError(t, err, text)
		return slices.Clone(v)
	}
}

// TestAlertsFire runs the unit tests of the alerting rules with the installed promtool.
func TestAlertsFire(t *testing.T) {
	tool := harness.Installed(t, "promtool")
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, tool, "test", "rules", "alerts_test.yml")
	cmd.Dir = "../../../deploy/prometheus"
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
}

// startNodeWithCertificate starts a single node, for the metrics that only exist with a certificate.
func startNodeWithCertificate(t *testing.T) *local.Server {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "cluster")
	out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), "init", dir, "127.0.0.1").CombinedOutput()
	require.NoError(t, err, "%s", out)
	config := filepath.Join(dir, "127.0.0.1", "cluster-tls.yml")
	require.NoError(t, os.WriteFile(config, []byte(`
tls_server_config: {cert_file: node.pem, key_file: node-key.pem, client_ca_file: ca.pem, client_auth_type: RequireAndVerifyClientCert}
tls_client_config: {cert_file: node.pem, key_file: node-key.pem, ca_file: ca.pem}
`), 0o600))
	c := harness.Prepare(t, local.ClusterOptions{Nodes: 1})
	n := c.Nodes[0]
	flags := slices.DeleteFunc(n.Flags(), func(flag string) bool { return strings.HasPrefix(flag, "--cluster.key-file=") })
	n.SetFlags(append(flags, "--cluster.tls-config="+config)...)
	harness.Start(t, c)
	return n
}
