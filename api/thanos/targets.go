// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"net/url"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/deucaliondb/deucalion/api/sidecarpb"
)

// Targets sends the targets of all nodes.
func (s *server) Targets(r *sidecarpb.TargetsRequest, out sidecarpb.Targets_TargetsServer) error {
	c := call[sidecarpb.TargetsResponse]{
		out: out, partial: r.GetPartialResponse(),
		warning: func(text string) *sidecarpb.TargetsResponse { return &sidecarpb.TargetsResponse{Warning: text} },
	}
	params := url.Values{"state": {strings.ToLower(r.GetState().String())}}
	return c.get(s.api, "/api/v1/targets", params, func() {
		external := s.externalLabels()
		batch := &sidecarpb.TargetBatch{}
		c.eachField(func(name string) {
			if name != "activeTargets" && name != "droppedTargets" {
				c.skip()
				return
			}
			c.eachElement(func() {
				if len(batch.Active)+len(batch.Dropped) == batchSize {
					c.send(&sidecarpb.TargetsResponse{Targets: batch})
					batch = &sidecarpb.TargetBatch{}
				}
				var t target
				c.read(&t)
				if name == "activeTargets" {
					batch.Active = append(batch.Active, t.asActive(external))
				} else {
					batch.Dropped = append(batch.Dropped, t.asDropped(external))
				}
			})
		})
		c.send(&sidecarpb.TargetsResponse{Targets: batch})
	})
}

// target is an entry of /api/v1/targets. It has maps because labels.Labels would parse them twice.
type target struct {
	DiscoveredLabels, Labels         map[string]string
	ScrapePool, ScrapeURL, GlobalURL string
	Health, LastError                string
	LastScrape                       time.Time
	LastScrapeDuration               float64
}

func (t *target) asActive(external labels.Labels) *sidecarpb.Target {
	return &sidecarpb.Target{
		DiscoveredLabels:  encodeWithExternal(labels.FromMap(t.DiscoveredLabels), external),
		Labels:            encodeWithExternal(labels.FromMap(t.Labels), external),
		ScrapePool:        t.ScrapePool,
		ScrapeUrl:         t.ScrapeURL,
		GlobalUrl:         t.GlobalURL,
		Health:            sidecarpb.Target_Health(sidecarpb.Target_Health_value[strings.ToUpper(t.Health)]),
		LastError:         t.LastError,
		LastScrape:        timestamppb.New(t.LastScrape),
		LastScrapeSeconds: t.LastScrapeDuration,
	}
}

func (t *target) asDropped(external labels.Labels) *sidecarpb.Target {
	return &sidecarpb.Target{DiscoveredLabels: encodeWithExternal(labels.FromMap(t.DiscoveredLabels), external)}
}
