// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	common "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster"
)

const (
	// probePath is the peer endpoint that takes probeRequests and returns a status for each.
	probePath = "/scrape/probe"
	// maxProbeBatch limits the targets in one request to probePath.
	maxProbeBatch = 4096

	// A probe starts only while fewer than a limit are running. The limit is lower for a retry, so
	// that targets that stay down cannot delay a new failure.
	maxRetryProbes = 64
	maxFirstProbes = 512
	// failedProbeCost is how long a failed probe counts as running, at least. It bounds the rate of
	// requests to targets that are down.
	failedProbeCost = 5 * time.Second

	// probeAgeSlack allows for the varying latency of the requests that poll for one result. It is
	// less than declineInterval, so that one probe never answers two turns.
	probeAgeSlack = declineInterval / 2
	// maxTimerLag is how late a node may notice a timeout, if it is not itself the cause.
	maxTimerLag = 250 * time.Millisecond
	// probeMemory is how long the result of a probe is kept.
	probeMemory = 10 * time.Minute
)

// probeStatus is the response to a probeRequest. Its values are sent between nodes.
type probeStatus int

const (
	probePending   probeStatus = iota // There is no result yet. The caller should ask again.
	probeSucceeded                    // The target responded with metrics.
	probeFailed                       // The request failed.
	probeUnknown                      // The node lacks the target or is too slow to tell, or the target is machine-local.
)

// probeRequest asks a node whether it can scrape a target. It names the target only by key, so the
// node uses its own discovery, configuration and credentials.
type probeRequest struct {
	Key uint64 `json:"key"`
	// MaxAge is how long ago the probe may have started.
	MaxAge time.Duration `json:"max_age_ns"`
}

// probeResult is the latest probe of a target.
type probeResult struct {
	start   time.Time
	status  probeStatus
	running bool // Whether another probe is running.
}

// prober requests targets as a scrape does, but discards the responses. Safe for concurrent use.
type prober struct {
	scraper *Scraper
	probes  *prometheus.CounterVec // By result.
	running atomic.Int64

	mu      sync.Mutex // Protects results.
	results map[uint64]probeResult
}

// check returns the result of a sufficiently recent probe. If there is none, it starts a probe if
// the limit allows. It does not block.
func (p *prober) check(r probeRequest) probeStatus {
	t, known := p.scraper.inventory.Load().movable[r.Key]
	if !known {
		return probeUnknown
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	last := p.results[r.Key]
	if last.status != probePending && time.Since(last.start) <= r.MaxAge+probeAgeSlack {
		return last.status
	}
	limit := int64(maxFirstProbes)
	if last.status == probeFailed {
		limit = maxRetryProbes
	}
	if !last.running && p.running.Load() < limit {
		last.running = true
		p.results[r.Key] = last
		p.running.Add(1)
		go p.probe(p.scraper.ctx, t)
	}
	return probePending
}

// checkAll serves probePath.
func (p *prober) checkAll(requests []probeRequest) []probeStatus {
	statuses := make([]probeStatus, len(requests))
	for i, request := range requests {
		statuses[i] = p.check(request)
	}
	return statuses
}

// prune drops the results that are older than probeMemory.
func (p *prober) prune() {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.results, func(_ uint64, r probeResult) bool { return !r.running && time.Since(r.start) > probeMemory })
}

func (p *prober) probe(ctx context.Context, t *target) {
	defer p.running.Add(-1)
	result, label := probeResult{start: time.Now(), status: probeSucceeded}, "success"
	if p.scraper.clients.request(ctx, t) != nil {
		result.status, label = probeFailed, "failure"
		if time.Since(result.start) > t.timeout+maxTimerLag && t.job.HTTPClientConfig.OAuth2 == nil { // Token requests ignore the timeout.
			result.status = probeUnknown
		}
	}
	p.probes.WithLabelValues(label).Inc()
	p.mu.Lock()
	p.results[t.key] = result
	p.mu.Unlock()
	if result.status == probeFailed {
		cluster.Sleep(ctx, failedProbeCost-time.Since(result.start))
	}
}

// probeClients sends the requests of probes. It keeps one client per job, so that the probes share
// an OAuth 2.0 token. Safe for concurrent use.
type probeClients struct {
	options scrape.Options
	byJob   sync.Map // From *config.ScrapeConfig to *http.Client.
}

// create returns a new client for a job. It fails if the job's scrape pool would fail to start.
func (c *probeClients) create(job *config.ScrapeConfig) (*http.Client, error) {
	options := append(slices.Clone(c.options.HTTPClientOptions), common.WithKeepAlivesDisabled())
	return common.NewClientFromConfig(job.HTTPClientConfig, job.JobName, options...)
}

// get returns the shared client for a job.
func (c *probeClients) get(job *config.ScrapeConfig) (*http.Client, error) {
	client, ok := c.byJob.Load(job)
	if !ok {
		created, err := c.create(job)
		if err != nil {
			return nil, err
		}
		client, _ = c.byJob.LoadOrStore(job, created)
	}
	return client.(*http.Client), nil
}

// request returns nil if a target sends a complete response in a supported format within its scrape
// timeout. It neither decompresses nor parses the response, which therefore cannot harm this node.
func (c *probeClients) request(ctx context.Context, d *target) error {
	ls, err := scrape.PopulateLabels(labels.NewBuilder(labels.EmptyLabels()), d.job, d.own, d.group)
	if err != nil {
		return err
	}
	t := scrape.NewTarget(ls, d.job, d.own, d.group)
	client, err := c.get(d.job)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, t.URL().String(), http.NoBody)
	if err != nil {
		return err
	}
	var formats []string
	for _, protocol := range d.job.ScrapeProtocols {
		formats = append(formats, config.ScrapeProtocolsHeaders[protocol])
	}
	req.Header.Set("Accept", strings.Join(append(formats, "*/*;q=0.1"), ","))
	req.Header.Set("Accept-Encoding", "identity")
	if d.job.EnableCompression {
		req.Header.Set("Accept-Encoding", "gzip")
	}
	req.Header.Set("User-Agent", scrape.UserAgent)
	req.Header.Set("X-Prometheus-Scrape-Timeout-Seconds", strconv.FormatFloat(d.timeout.Seconds(), 'f', -1, 64))
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("server returned HTTP status %s", resp.Status)
	}
	// A proxy may answer a request without valid credentials with a login page.
	parser, err := textparse.New(nil, resp.Header.Get("Content-Type"), labels.NewSymbolTable(), textparse.ParserOptions{
		EnableOpenMetrics2: c.options.EnableOpenMetrics2, FallbackContentType: d.job.ScrapeFallbackProtocol.HeaderMediaType(),
	})
	if parser == nil {
		return fmt.Errorf("unsupported response format: %w", err)
	}
	_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, int64(d.job.BodySizeLimit)))
	return err
}
