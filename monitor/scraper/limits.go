// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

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

	"github.com/deucaliondb/deucalion/internal/util/memory"
	"github.com/deucaliondb/deucalion/storage"
)

// bounded returns a configuration with all jobs in it, and a body_size_limit that this node can bear for each. A job may set a lower one.
func (s *Scraper) bounded(cfg *config.Config) (*config.Config, error) {
	jobs, err := cfg.GetScrapeConfigs()
	if err != nil {
		return nil, err
	}
	// A series takes 150 bytes of an answer, and twelve times as much once it is stored: a target that exceeds this would fill half of this node.
	most := units.Base2Bytes(memory.Share(1./24, 1<<30))
	out := *cfg // the API shows the user's
	out.ScrapeConfigs, out.ScrapeConfigFiles = make([]*config.ScrapeConfig, len(jobs)), nil
	for i, job := range jobs {
		own := *job
		if own.BodySizeLimit > most {
			s.logger.Warn("body_size_limit is more than this node can bear", "job", job.JobName, "set", own.BodySizeLimit, "used", most)
		}
		if own.BodySizeLimit <= 0 || own.BodySizeLimit > most {
			own.BodySizeLimit = most
		}
		out.ScrapeConfigs[i] = &own
	}
	return &out, nil
}

// BoundDiscovery is for each discovery manager: http_sd_configs read an answer into memory to its end, and all nodes ask the same server. HTTP/2 would
// hide where an answer begins.
func BoundDiscovery() func(*discovery.Manager) {
	most := memory.Share(1./32, 256<<20)
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &boundConn{Conn: conn, most: most}, nil
	}
	return discovery.HTTPClientOptions(common.WithDialContextFunc(dial), common.WithHTTP2Disabled())
}

// boundConn fails when an answer gets too long.
type boundConn struct {
	net.Conn
	most int64
	read atomic.Int64 // since the last request
}

func (c *boundConn) Write(b []byte) (int, error) {
	c.read.Store(0)
	return c.Conn.Write(b)
}

func (c *boundConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.read.Add(int64(n)) > c.most {
		return 0, fmt.Errorf("the answer of this service discovery is larger than %d bytes, which is as much as this node can bear", c.most)
	}
	return n, err
}

// FitLabels makes what service discovery has found safe for Prometheus's managers, which panic at a label above 16 MiB. A target with labels
// that are too large loses the largest of them. Its scrapes fail for a reason that /api/v1/targets shows; an Alertmanager works without.
func FitLabels(found map[string][]*targetgroup.Group, logger *slog.Logger) map[string][]*targetgroup.Group {
	for job, groups := range found {
		for i, g := range groups {
			shared := labelBytes(g.Labels)
			if !slices.ContainsFunc(g.Targets, func(own model.LabelSet) bool { return shared+labelBytes(own) > storage.MaxLabelBytes }) {
				continue
			}
			groups[i] = fit(g)
			logger.Warn("Service discovery gave labels that are too large", "job", job, "group", fmt.Sprintf("%.100s", g.Source), "limit", storage.MaxLabelBytes)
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

// fit gives each target of a group all labels for itself, those that are not too large.
func fit(g *targetgroup.Group) *targetgroup.Group {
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
			all[scrape.UnixSocketLabel] = model.LabelValue(fmt.Sprintf("label %.30s of service discovery is too large (%d bytes)", largest, size)) // see notThere
		}
		out.Targets = append(out.Targets, all)
	}
	return out
}
