// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package memory_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
)

// scrapesPerTarget is the length of a scrape load. The first scrape creates the series, and the
// second runs with a full scrape cache.
const scrapesPerTarget = 2

// scrapes is a scrape job whose targets all expose the same page.
type scrapes struct {
	targets  int
	exposed  int // Series per target.
	kept     int // Series per target that remain after relabeling.
	interval time.Duration
}

// page returns the response of a target. All values are 1.
func (l *scrapes) page() (page []byte) {
	for i := range l.exposed {
		name := "kube_pod_info"
		if i >= l.kept {
			name = "kube_pod_detail"
		}
		page = fmt.Appendf(page, `%s{namespace="team-%d",pod="checkout-7c9d8f6b54-%d",node="ip-10-0-%d-17.internal",route="/customers/%d"} 1`+"\n",
			name, i/seriesPerPod%8, i/seriesPerPod, i/seriesPerInstance, i%seriesPerPod)
	}
	return page
}

func (l *scrapes) config(addr string) string {
	config := fmt.Sprintf(`scrape_configs:
- job_name: shop
  scrape_interval: %[1]dms
  scrape_timeout: %[1]dms
  body_size_limit: 2GB
  metric_relabel_configs: [{source_labels: [__name__], regex: kube_pod_detail, action: drop}]
  static_configs:
`, l.interval.Milliseconds())
	for i := range l.targets {
		config += fmt.Sprintf("  - {targets: [%q], labels: {instance: \"%d\"}}\n", addr, i)
	}
	return config
}

func (l *scrapes) run(ctx context.Context, s *server, o *outcome) func(context.Context) error {
	exporter := fake.StaticTargets(string(l.page()))
	defer exporter.Close()
	defer exporter.CloseClientConnections()

	o.check("adding the scrape job", s.setScrapeConfigs(l.config(exporter.Listener.Addr().String())))
	succeeded := l.observe(ctx, s, o)
	o.check("removing the scrape job", s.setScrapeConfigs(""))
	end := time.Now().UnixMilli()
	return func(ctx context.Context) error {
		for instance := range succeeded {
			err := retry(ctx, func(ctx context.Context) error { return l.verify(ctx, s, instance, end) })
			if err != nil {
				return fmt.Errorf("instance %s: %w", instance, err)
			}
		}
		return nil
	}
}

// observe records the results of scrapes until each target has had scrapesPerTarget of them. It
// returns the instances that were up at least once. Timeouts do not count, because they depend on
// the CPU that is available.
func (l *scrapes) observe(ctx context.Context, s *server, o *outcome) (succeeded map[string]bool) {
	succeeded = map[string]bool{}
	lastScrape, counts := map[string]time.Time{}, map[string]int{}
	for remaining := l.targets * scrapesPerTarget; remaining > 0; {
		// The next scrape may start in one interval, and may take another.
		err := retryFor(ctx, patience+2*l.interval, func(ctx context.Context) error {
			targets, err := activeTargets(ctx, s.api)
			if err != nil {
				return err
			}
			before := remaining
			for _, t := range targets {
				instance := t.Labels["instance"]
				if !t.LastScrape.After(lastScrape[instance]) || counts[instance] == scrapesPerTarget ||
					strings.Contains(t.LastError, context.DeadlineExceeded.Error()) {
					continue
				}
				if t.LastError == "" && !isCommitted(ctx, s.api, t) {
					continue
				}
				lastScrape[instance] = t.LastScrape
				counts[instance]++
				remaining--
				if t.LastError != "" {
					o.record(errors.New(t.LastError))
				} else {
					o.record(nil)
					succeeded[instance] = true
				}
			}
			if remaining == before {
				return errors.New("no scrape has completed")
			}
			return nil
		})
		if err != nil {
			o.record(err)
			break
		}
	}
	return succeeded
}

type target struct {
	Labels     map[string]string `json:"labels"`
	LastScrape time.Time         `json:"lastScrape"`
	LastError  string            `json:"lastError"`
}

func activeTargets(ctx context.Context, api *client.Client) ([]target, error) {
	var data struct {
		ActiveTargets []target `json:"activeTargets"`
	}
	err := api.Data(ctx, "/api/v1/targets", nil, &data)
	return data.ActiveTargets, err
}

// isCommitted reports whether the last scrape of a healthy target is stored. Both servers update a
// target's health before the commit, which may still be running or may time out.
func isCommitted(ctx context.Context, api *client.Client, t target) bool {
	const alignment = 0.1 // Seconds. The server may move a timestamp onto the scrape schedule.
	query := fmt.Sprintf(`timestamp(up{instance=%q}) >= %s - %v and up == 1`,
		t.Labels["instance"], client.Seconds(t.LastScrape.UnixMilli()), alignment)
	result, err := api.Query(ctx, query, time.Now().UnixMilli())
	return err == nil && len(result.Series) > 0
}

// verify checks that every scrape with up == 1 has stored all of its samples.
func (l *scrapes) verify(ctx context.Context, s *server, instance string, end int64) error {
	up, err := s.api.Query(ctx, fmt.Sprintf(`up{instance=%q}[1h]`, instance), end)
	if err != nil {
		return err
	}
	isUp := func(p client.Point) bool { return p.Value == "1" }
	if len(up.Series) != 1 || !slices.ContainsFunc(up.Series[0].Points, isUp) {
		return fmt.Errorf("the target was healthy, but up is %s", up)
	}
	for _, p := range up.Series[0].Points {
		if !isUp(p) {
			continue
		}
		t := millis(p)
		result, err := s.api.Query(ctx, fmt.Sprintf(`sum(sum_over_time(kube_pod_info{instance=%q}[1ms]))`, instance), t)
		if err != nil {
			return err
		}
		if err := expectValue(result, t, l.kept); err != nil {
			return err
		}
	}
	return nil
}
