// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"

	"github.com/alecthomas/units"
	common "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage"
)

// withBodySizeLimit returns a copy of job that has a body_size_limit. The memory policy normally stops
// a response much earlier, but it does not apply to a node without a memory limit.
func withBodySizeLimit(job config.ScrapeConfig) *config.ScrapeConfig {
	if job.BodySizeLimit <= 0 {
		job.BodySizeLimit = units.Base2Bytes(memory.DefaultScrapeBodyBytes())
	}
	return &job
}

// LimitDiscoveryResponses returns a discovery manager option that limits the size of HTTP
// responses. Every discovery manager needs it, because http_sd_configs reads a whole response into
// memory and all nodes query the same server, so one response could crash them all. It disables
// HTTP/2, which would hide where a response begins.
func LimitDiscoveryResponses() func(*discovery.Manager) {
	limit := memory.MaxDiscoveryResponseBytes()
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &limitedConn{Conn: conn, limit: limit}, nil
	}
	return discovery.HTTPClientOptions(common.WithDialContextFunc(dial), common.WithHTTP2Disabled())
}

// limitedConn is a connection whose Read fails if a response exceeds the limit.
type limitedConn struct {
	net.Conn
	limit int64
	read  atomic.Int64 // Bytes read since the last request.
}

func (c *limitedConn) Write(b []byte) (int, error) {
	c.read.Store(0)
	return c.Conn.Write(b)
}

func (c *limitedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.read.Add(int64(n)) > c.limit {
		return 0, fmt.Errorf("service discovery response exceeds the limit of %d bytes, which is derived from this node's memory", c.limit)
	}
	return n, err
}

// DropOversizedLabels removes oversized labels from a discovery result, because Prometheus's
// relabeling panics on a label larger than 16 MiB. It modifies and returns found. A target whose
// labels are too large loses the largest ones. Its scrapes then fail with an error that
// /api/v1/targets shows, while an Alertmanager keeps working without the labels.
func DropOversizedLabels(found map[string][]*targetgroup.Group, logger *slog.Logger) map[string][]*targetgroup.Group {
	for job, groups := range found {
		for i, g := range groups {
			shared := labelBytes(g.Labels)
			if !slices.ContainsFunc(g.Targets, func(own model.LabelSet) bool { return shared+labelBytes(own) > storage.MaxLabelBytes }) {
				continue
			}
			groups[i] = dropLargeLabels(g)
			logger.Warn("Service discovery returned labels that are too large, dropping them",
				"job", job, "group", fmt.Sprintf("%.100s", g.Source), "limit", storage.MaxLabelBytes)
		}
	}
	return found
}

func labelBytes(ls model.LabelSet) (n int) {
	for name, value := range ls {
		n += len(name) + len(value)
	}
	return n
}

// dropLargeLabels returns a copy of g in which each target holds all of its labels itself, except
// those that are too large.
func dropLargeLabels(g *targetgroup.Group) *targetgroup.Group {
	out := &targetgroup.Group{Source: g.Source}
	for _, own := range g.Targets {
		all := g.Labels.Merge(own)
		for labelBytes(all) > storage.MaxLabelBytes {
			var largest model.LabelName
			for name, value := range all {
				if len(name)+len(value) > len(largest)+len(all[largest]) {
					largest = name
				}
			}
			size := len(all[largest])
			delete(all, largest)
			// Makes the scrape fail with this message. See assignment.assign.
			all[scrape.UnixSocketLabel] = model.LabelValue(fmt.Sprintf("label %.30s of service discovery is too large (%d bytes)", largest, size))
		}
		out.Targets = append(out.Targets, all)
	}
	return out
}
