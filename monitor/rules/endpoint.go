// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	commonconfig "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/common/version"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/notifier"
	"github.com/prometheus/sigv4"
)

// alertsPathLabel is the target label that holds the URL path of an Alertmanager.
const alertsPathLabel = "__alerts_path__"

// endpoint sends relayed alerts to the Alertmanagers of one entry in alerting.alertmanagers.
// Prometheus's notifier cannot do that, because it does not return the result of a request.
type endpoint struct {
	config  *config.AlertmanagerConfig
	client  *http.Client
	relabel []*relabel.Config
}

// newEndpoints returns an endpoint for each entry of c, by discovery key. transport may be nil.
func newEndpoints(c config.AlertingConfig, transport http.RoundTripper) (map[string]*endpoint, error) {
	out := map[string]*endpoint{}
	for key, am := range c.AlertmanagerConfigs.ToMap() {
		client, err := commonconfig.NewClientFromConfig(am.HTTPClientConfig, "alertmanager")
		if err == nil && am.SigV4Config != nil {
			client.Transport, err = sigv4.NewSigV4RoundTripper(am.SigV4Config, client.Transport)
		}
		if err != nil {
			return nil, err
		}
		if transport != nil {
			client = &http.Client{Transport: transport}
		}
		out[key] = &endpoint{am, client, slices.Concat(c.AlertRelabelConfigs, am.AlertRelabelConfigs)}
	}
	return out, nil
}

// labelGetter reads the labels of the notifier's unexported type for an Alertmanager, which embeds
// labels.Labels.
type labelGetter interface{ Get(name string) string }

var _ labelGetter = labels.Labels{}

// urls returns the distinct URLs of the Alertmanagers in groups.
func (e *endpoint) urls(groups []*targetgroup.Group) (urls []string) {
	for _, g := range groups {
		// The notifier also skips an invalid group, and logs the error.
		found, _, _ := notifier.AlertmanagerFromGroup(g, e.config)
		for _, am := range found {
			if ls, ok := am.(labelGetter); ok {
				u := url.URL{Scheme: ls.Get(model.SchemeLabel), Host: ls.Get(model.AddressLabel), Path: ls.Get(alertsPathLabel)}
				urls = append(urls, u.String())
			}
		}
	}
	slices.Sort(urls)
	return slices.Compact(urls)
}

// relabelAlerts applies alert_relabel_configs to a request body. It returns nil if all alerts are
// dropped.
func (e *endpoint) relabelAlerts(body []byte) ([]byte, error) {
	if len(e.relabel) == 0 {
		return body, nil
	}
	var alerts, kept []map[string]json.RawMessage
	if err := json.Unmarshal(body, &alerts); err != nil {
		return nil, err
	}
	for _, alert := range alerts {
		var ls labels.Labels
		err := json.Unmarshal(alert["labels"], &ls)
		if err != nil {
			return nil, err
		}
		b := labels.NewBuilder(ls)
		if !relabel.ProcessBuilder(b, e.relabel...) {
			continue
		}
		if alert["labels"], err = json.Marshal(b.Labels()); err != nil {
			return nil, err
		}
		kept = append(kept, alert)
	}
	if len(kept) == 0 {
		return nil, nil
	}
	return json.Marshal(kept)
}

// send posts alerts to the Alertmanager at target and returns the status code of the response.
func (e *endpoint) send(ctx context.Context, target string, body []byte, needsRelabeling bool) (status int, err error) {
	if needsRelabeling {
		if body, err = e.relabelAlerts(body); err != nil {
			return 0, fmt.Errorf("relabel alerts: %w", err)
		}
		if body == nil {
			return http.StatusOK, nil
		}
	}
	return postAlerts(ctx, e.client, time.Duration(e.config.Timeout), target, body)
}

// postAlerts sends the same request as Prometheus's notifier and returns the status code.
func postAlerts(ctx context.Context, client *http.Client, timeout time.Duration, target string, body []byte) (status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	req.Header.Set("User-Agent", version.PrometheusUserAgent())
	req.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	// Reading the body lets the client reuse the connection. The status alone decides the result.
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, maxNotifyResponseBytes))
	return resp.StatusCode, nil
}
