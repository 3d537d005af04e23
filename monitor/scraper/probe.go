// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	common "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster"
)

const (
	// probePath is the peer endpoint that takes probeRequests and returns a verdict for each.
	probePath = "/scrape/probe"
	// maxProbeBatch limits the targets in one request to probePath, and in each queue of probes.
	maxProbeBatch = 4096

	// The probe budget is a number of concurrent probes. A probe that fails uses its share for at
	// least failedProbeCost, which bounds the rate of requests to targets that are down. Successful
	// probes are not slowed, so that a faulty node can shed thousands of targets in seconds.
	// Retries have their own budget, so that targets that stay down cannot delay a new failure.
	maxFirstProbes  = 256
	maxRetryProbes  = 64
	failedProbeCost = 5 * time.Second

	// probeAgeSlack allows for the varying latency of the requests that poll for one result. It is
	// less than declineInterval, so that one probe never answers two rounds.
	probeAgeSlack = declineInterval / 2
	// probeMemory is how long the result of a probe is kept.
	probeMemory = 10 * time.Minute
)

// verdict is the answer to a probeRequest. Its values are sent between nodes.
type verdict int

const (
	verdictPending      verdict = iota // There is no result yet. The caller should ask again.
	verdictReachable                   // The target responded with metrics.
	verdictFailed                      // The request failed.
	verdictUndiscovered                // The node does not have the target, or it is machine-local.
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
	verdict verdict
	queued  bool // Whether another probe is queued or running.
}

// prober requests targets as a scrape does, but discards the responses. Safe for concurrent use.
type prober struct {
	inventory    func() *inventory
	request      func(context.Context, discoveredTarget) error
	probes       *prometheus.CounterVec // By result.
	first, retry chan discoveredTarget

	mu      sync.Mutex // Protects results.
	results map[uint64]probeResult
}

func newProber(inventory func() *inventory, request func(context.Context, discoveredTarget) error) *prober {
	return &prober{
		inventory: inventory, request: request, results: map[uint64]probeResult{},
		first: make(chan discoveredTarget, maxProbeBatch), retry: make(chan discoveredTarget, maxProbeBatch),
	}
}

// check returns the result of a sufficiently recent probe. If there is none, it queues a probe
// unless the queue is full. It does not block.
func (p *prober) check(r probeRequest) verdict {
	t, known := p.inventory().movable()[r.Key]
	if !known {
		return verdictUndiscovered
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	last := p.results[r.Key]
	if last.verdict != verdictPending && time.Since(last.start) <= r.MaxAge+probeAgeSlack {
		return last.verdict
	}
	if last.queued {
		return verdictPending
	}
	queue := p.first
	if last.verdict == verdictFailed {
		queue = p.retry
	}
	select {
	case queue <- t:
		last.queued = true
		p.results[r.Key] = last
	default:
	}
	return verdictPending
}

// failedSince reports whether the latest probe of a target started after since and failed.
func (p *prober) failedSince(key uint64, since time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.results[key].verdict == verdictFailed && p.results[key].start.After(since)
}

// ServeHTTP serves probePath.
func (p *prober) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var requests []probeRequest
	if err := json.NewDecoder(io.LimitReader(r.Body, maxProbeBatch*128)).Decode(&requests); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	verdicts := make([]verdict, len(requests))
	for i, request := range requests {
		verdicts[i] = p.check(request)
	}
	_ = json.NewEncoder(w).Encode(verdicts) // The peer retries on failure.
}

// run runs the queued probes until ctx is done.
func (p *prober) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { p.drain(ctx, p.first, maxFirstProbes) })
	wg.Go(func() { p.drain(ctx, p.retry, maxRetryProbes) })
	for cluster.Sleep(ctx, probeMemory); ctx.Err() == nil; cluster.Sleep(ctx, probeMemory) {
		p.mu.Lock()
		maps.DeleteFunc(p.results, func(_ uint64, r probeResult) bool { return !r.queued && time.Since(r.start) > probeMemory })
		p.mu.Unlock()
	}
}

// drain runs the probes in queue, at most limit at a time, until ctx is done.
func (p *prober) drain(ctx context.Context, queue <-chan discoveredTarget, limit int) {
	var wg sync.WaitGroup
	defer wg.Wait()
	permits := make(chan struct{}, limit)
	for {
		select {
		case <-ctx.Done():
			return
		case t := <-queue:
			permits <- struct{}{} // The running probes return when ctx is done.
			wg.Go(func() {
				defer func() { <-permits }()
				p.probe(ctx, t)
			})
		}
	}
}

func (p *prober) probe(ctx context.Context, t discoveredTarget) {
	result, label := probeResult{start: time.Now(), verdict: verdictReachable}, "success"
	if p.request(ctx, t) != nil {
		result.verdict, label = verdictFailed, "failure"
	}
	p.probes.WithLabelValues(label).Inc()
	p.mu.Lock()
	p.results[t.key] = result
	p.mu.Unlock()
	if result.verdict == verdictFailed {
		cluster.Sleep(ctx, failedProbeCost-time.Since(result.start))
	}
}

// probeClients sends the requests of probes. It keeps one client per job, so that the probes share
// an OAuth 2.0 token. Safe for concurrent use.
type probeClients struct {
	options scrape.Options

	mu    sync.Mutex // Protects byJob.
	byJob map[*config.ScrapeConfig]*http.Client
}

// reset drops the clients of a replaced configuration. They have no idle connections.
func (c *probeClients) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byJob = nil
}

// create returns a new client for a job. It fails if the job's scrape pool would fail to start.
func (c *probeClients) create(job *config.ScrapeConfig) (*http.Client, error) {
	options := append(slices.Clone(c.options.HTTPClientOptions), common.WithKeepAlivesDisabled())
	return common.NewClientFromConfig(job.HTTPClientConfig, job.JobName, options...)
}

// get returns the shared client for a job.
func (c *probeClients) get(job *config.ScrapeConfig) (*http.Client, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if client := c.byJob[job]; client != nil {
		return client, nil
	}
	client, err := c.create(job)
	if err != nil {
		return nil, err
	}
	if c.byJob == nil {
		c.byJob = map[*config.ScrapeConfig]*http.Client{}
	}
	c.byJob[job] = client
	return client, nil
}

// request returns nil if a target sends a complete response in a supported format within its scrape
// timeout. It neither decompresses nor parses the response, which therefore cannot harm this node.
func (c *probeClients) request(ctx context.Context, d discoveredTarget) error {
	t, err := d.relabel()
	if err != nil {
		return err
	}
	timeout, err := model.ParseDuration(t.GetValue(model.ScrapeTimeoutLabel))
	if err != nil {
		return err
	}
	client, err := c.get(d.job)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Duration(timeout))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, t.URL().String(), http.NoBody)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", acceptHeader(d.job))
	req.Header.Set("Accept-Encoding", "identity")
	if d.job.EnableCompression {
		req.Header.Set("Accept-Encoding", "gzip")
	}
	req.Header.Set("User-Agent", scrape.UserAgent)
	req.Header.Set("X-Prometheus-Scrape-Timeout-Seconds", strconv.FormatFloat(time.Duration(timeout).Seconds(), 'f', -1, 64))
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
