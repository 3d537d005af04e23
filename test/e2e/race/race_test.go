// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package race_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// deadline is the timeout of every wait. It is long because the race detector slows the nodes down
// several times.
const deadline = 2 * time.Minute

const (
	global = "global: {scrape_interval: 2s, evaluation_interval: 1s, external_labels: {cluster: race}}\n"
	// ruleFile takes the name of the alert and of the recorded series.
	ruleFile = `groups:
- {name: alerts, rules: [{alert: %[1]s, expr: up == 1, for: 1s}]}
- {name: records, rules: [{record: %[1]s, expr: sum(http_requests_total)}]}
`
	storedGroup = "{name: stored, rules: [{record: stored, expr: vector(1)}]}"
)

func TestMain(m *testing.M) { harness.Main(m) }

// world is a cluster with the services around it.
type world struct {
	*local.Cluster
	clients  []*client.Client
	dir      string
	targets  *fake.Targets
	alerts   *fake.Alertmanager
	receiver *fake.Receiver

	// generation names the job, the rules and the remote-write queue of the current configuration.
	generation    string
	targetCount   int
	silentReplica atomic.Int64 // The HA replica that sends nothing, or 0.
	servedReads   sync.Map     // Has the index of each of the readRequests that has succeeded.
}

func TestAllFeatures(t *testing.T) {
	w := newWorld(t)
	history := w.writeHistory(t)
	w.startLoad(t)
	resp, err := w.clients[0].Do(t.Context(), http.MethodPost, "/config/v1/rules/team", nil, []byte(storedGroup))
	require.NoError(t, err)
	require.NoError(t, resp.Err())

	w.reload(t, "first", 9)
	w.awaitWork(t, "the first configuration")
	w.awaitBucket(t, 2*history)
	silent := w.silenceElectedReplica(t)

	w.reload(t, "second", 12)
	w.awaitWork(t, "a reload")

	harness.TransferLeader(t, w.Cluster, w.Followers(harness.Leader(t, w.Cluster))[0])
	w.await(t, "a delete", func(ctx context.Context) error {
		return w.clients[0].Delete(ctx, url.Values{"match[]": {"old_deleted"}})
	})
	w.awaitWork(t, "a leadership transfer")
	w.awaitBucket(t, history) // The new leader has rewritten the blocks.
	w.await(t, "the standby replica to take over", func(ctx context.Context) error {
		return w.clients[0].Expect(ctx, fmt.Sprintf("count(ha_replica != %d)", silent), 1)
	})
	w.silentReplica.Store(0)

	w.loseQuorum(t)
	w.awaitWork(t, "a quorum loss")
	for _, c := range w.clients {
		w.await(t, "a query of the bucket", func(ctx context.Context) error {
			return c.Expect(ctx, `sum(count_over_time({__name__=~"old_.*"}[1d]))`, float64(history))
		})
	}
	w.requireReadsServed(t)
	for _, n := range w.Nodes {
		require.NoError(t, n.Stop())
	}
}

func newWorld(t *testing.T) *world {
	w := &world{dir: t.TempDir(), targets: fake.NewTargets(20), alerts: fake.NewAlertmanager(), receiver: fake.NewReceiver()}
	t.Cleanup(w.targets.Close)
	t.Cleanup(w.alerts.Close)
	t.Cleanup(w.receiver.Close)
	w.Cluster = harness.Prepare(t, local.ClusterOptions{Flags: []string{
		"--config.file=" + w.writeFile(t, "prometheus.yml", global),
		"--objstore.config-file=" + w.writeFile(t, "bucket.yml", fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", w.bucketDir())),
		"--storage.tsdb.retention.time=3h", "--web.remote-write-receiver.replica-label=replica", "--web.enable-rules-api",
		"--cluster.island-after=5s", "--rules.alert.resend-delay=1s", "--scrape.discovery-reload-interval=500ms",
	}})
	harness.Start(t, w.Cluster)
	w.clients = harness.Clients(t, w.Nodes)
	return w
}

func (w *world) bucketDir() string { return filepath.Join(w.dir, "bucket") }

func (w *world) writeFile(t *testing.T, name, text string) (path string) {
	path = filepath.Join(w.dir, name)
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// reload replaces a scrape job, the rules and a remote-write queue. Another job and another queue
// stay, but the job gets more targets.
func (w *world) reload(t *testing.T, generation string, targets int) {
	w.generation, w.targetCount = generation, targets
	w.writeFile(t, "rules.yml", fmt.Sprintf(ruleFile, generation))
	w.writeFile(t, "prometheus.yml", global+fmt.Sprintf(`rule_files: [rules.yml]
alerting: %s
scrape_configs: [%s, %s]
remote_write:
- {name: kept, url: %[4]q, queue_config: {batch_send_deadline: 500ms}, write_relabel_configs: [{action: drop, source_labels: [__name__], regex: %[5]s}]}
- {name: %[5]s, url: %[4]q, queue_config: {batch_send_deadline: 500ms}, write_relabel_configs: [{action: keep, source_labels: [__name__], regex: %[5]s}]}
`, w.alerts.Config(), w.targets.ScrapeConfig("kept", targets), w.targets.ScrapeConfig(generation, targets), w.receiver.URL, generation))
	for _, n := range w.Nodes {
		require.NoError(t, n.Reload())
	}
}

// await is harness.Await, but fails at once if a node has exited, as it does on a data race.
func (w *world) await(t *testing.T, what string, f func(context.Context) error) {
	t.Helper()
	harness.Await(t, deadline, what, func(ctx context.Context) error {
		for _, n := range w.Nodes {
			if !n.Running() {
				return fmt.Errorf("%s: %w", n.Name, local.ErrExited)
			}
		}
		err := f(ctx)
		if err != nil {
			time.Sleep(250 * time.Millisecond) // Leave the CPU to the nodes.
		}
		return err
	})
}

// awaitWork waits until every feature has done new work.
func (w *world) awaitWork(t *testing.T, event string) {
	t.Helper()
	since := time.Now()
	w.await(t, "work after "+event, func(ctx context.Context) error { return w.checkWork(ctx, since) })
	t.Logf("all features work %.1f s after %s", time.Since(since).Seconds(), event)
}

func (w *world) checkWork(ctx context.Context, since time.Time) error {
	fresh := func(selector string, want int) error {
		return w.clients[0].Expect(ctx, fmt.Sprintf("count(timestamp(%s) > %s)", selector, client.Seconds(since.UnixMilli())), float64(want))
	}
	return errors.Join(
		fresh(`http_requests_total{job="kept",code="200",path="/p0"}`, w.targetCount),
		fresh(fmt.Sprintf(`http_requests_total{job=%q,code="200",path="/p0"}`, w.generation), w.targetCount),
		fresh(w.generation, 1),
		fresh("stored", 1),
		fresh("ha_seconds_bucket", 2), // One copy of each bucket.
		w.alerts.CheckReceived(w.generation, since),
		w.receiver.CheckReceived("http_requests_total", since),
		w.receiver.CheckReceived("ha_seconds_count", since),
		w.receiver.CheckReceived(w.generation, since),
	)
}

// awaitBucket waits until the bucket has the given number of samples.
func (w *world) awaitBucket(t *testing.T, want int) {
	t.Helper()
	w.await(t, "uploads", func(ctx context.Context) error {
		data, err := buckettest.Unmarked(ctx, w.bucketDir(), nil)
		if err == nil && data.Len() != want {
			err = fmt.Errorf("the bucket has %d samples, want %d", data.Len(), want)
		}
		return err
	})
}

// silenceElectedReplica stops the HA replica whose samples are stored, and returns its number.
func (w *world) silenceElectedReplica(t *testing.T) int64 {
	t.Helper()
	w.await(t, "an elected replica", func(ctx context.Context) (err error) {
		if harness.Metrics(t, w.Nodes[0]).Sum("deucalion_replica_twin_samples_total") == 0 {
			return errors.New("no sample has been deduplicated")
		}
		for replica := int64(1); replica <= replicaCount; replica++ {
			if err = w.clients[0].Expect(ctx, "ha_replica", float64(replica)); err == nil {
				w.silentReplica.Store(replica)
				break
			}
		}
		return err
	})
	return w.silentReplica.Load()
}

// loseQuorum pauses the leader and a follower until the third node works as an island. It then
// crashes and restarts the leader, and resumes the follower.
func (w *world) loseQuorum(t *testing.T) {
	t.Helper()
	leader := harness.Leader(t, w.Cluster)
	followers := w.Followers(leader)
	paused, island := followers[0], followers[1]
	require.NoError(t, errors.Join(leader.Pause(), paused.Pause()))
	w.await(t, "island mode", func(context.Context) error {
		if harness.Metrics(t, island).Sum("deucalion_island") == 0 {
			return errors.New(island.Name + " is not an island")
		}
		return nil
	})
	since := time.Now().Add(2 * time.Second) // One scrape interval, so that there is something to merge.
	w.await(t, "an alert from the island", func(context.Context) error { return w.alerts.CheckReceived(w.generation, since) })
	require.NoError(t, errors.Join(leader.Kill(), paused.Resume(), leader.Start()))
	w.await(t, "the merge", func(context.Context) error {
		if harness.Metrics(t, island).Sum("deucalion_island_filled_samples_total") == 0 {
			return errors.New(island.Name + " has not merged any samples")
		}
		return nil
	})
}
