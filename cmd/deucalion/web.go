// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/relabel"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/suspects"
)

// listen takes the port.
func (n *node) listen() (err error) {
	o := n.opts
	if n.server, err = listen(o.listen, o.maxConnections, o.webConfigFile, n.logger, n.registry); err != nil {
		return err
	}
	if n.external, err = computeExternalURL(o.externalURL, n.server); err != nil {
		return fmt.Errorf("parse external URL %q: %w", o.externalURL, err)
	}
	return nil
}

// drainRequests ends HTTP when this node stops.
func (n *node) drainRequests() error {
	n.onEnd(drainTimeout, n.orWarn("Requests were cut off", n.server.stop))
	return nil
}

func (n *node) newHandler() error {
	o := n.opts
	origin, err := relabel.NewRegexp(o.corsOrigin)
	if err != nil {
		return fmt.Errorf("could not compile CORS regex string %q: %w", o.corsOrigin, err)
	}
	c := o.api
	c.FSM = n.fsm
	c.Cluster = n.cluster
	c.Source, c.Exact, c.Oldest = n.source, n.exact, n.oldest
	c.Budget = n.budget
	c.Engine = n.engine
	c.Parser = n.parser
	c.LookbackDelta = o.engine.LookbackDelta
	c.Scraping = n.scraper.Manager()
	c.Ruler = n.ruler
	c.PrometheusConfig = func() config.Config { return *n.config.config().file }
	c.Features = n.features
	c.Site.ListenAddress = o.listen[0]
	c.Site.ExternalURL = n.external
	c.Site.CORSOrigin = origin.Regexp
	c.Status = api.StatusOptions{
		Flags:         o.shown,
		BuildInfo:     buildInfo(),
		Retention:     func() string { return n.config.config().retention(o.dataDir).String() },
		LastReload:    n.config.last,
		Notifications: n.notices,
		Island:        n.island.Notice,
		PassProbe:     n.passProbe(),
	}
	c.Reads.Timeout = o.engine.Timeout
	c.Search.Enable = o.features.has("search-api")
	c.QueryCost = o.features.has("query-cost")
	c.Write.TypeAndUnitLabels = o.features.has("type-and-unit-labels")
	c.Write.ZeroSamples = o.features.has("created-timestamp-zero-ingestion")
	c.Write.ConvertDelta = o.features.has("otlp-deltatocumulative")
	c.Write.NativeDelta = o.features.has("otlp-native-delta-ingestion")
	c.Write.Hold = func(ctx context.Context, text string) (func(), error) {
		return n.suspects.Begin(ctx, suspects.Write, text)
	}
	c.Admin.Imports = n.imports
	c.Admin.Digests = n.digests
	c.Admin.ChangesFull = func() bool { return (n.bucket != nil || n.fsm.Settings().Bucket) && n.fsm.ChangesFull() }
	if n.bucketAdmin != nil {
		c.Admin.Bucket = n.bucketAdmin
	}
	c.Lifecycle.Reload = n.config.reload
	c.Lifecycle.Quit = func() { close(n.quit) }
	c.Logger = n.logger.With("component", "web")
	c.Registerer = n.registry
	c.Gatherer = likePrometheus{n.registry}
	n.handler, err = api.New(c)
	return err
}

// serve answers requests. When this node stops, the first thing is that nobody sends it any more.
func (n *node) serve() error {
	n.server.start(n.handler, time.Duration(n.opts.readTimeout), n.served)
	n.onEnd(0, func(context.Context) { n.cluster.StopServing() })
	return nil
}

// computeExternalURL completes --web.external-url as Prometheus does: from the host name and what the server listens on.
func computeExternalURL(s string, listening *server) (*url.URL, error) {
	if s == "" {
		host, err := os.Hostname()
		if err != nil {
			return nil, err
		}
		_, port, err := net.SplitHostPort(listening.address().String())
		if err != nil {
			return nil, err
		}
		s = "http://" + net.JoinHostPort(host, port) + "/"
		if listening.tls {
			s = strings.Replace(s, "http", "https", 1)
		}
	}
	if strings.Trim(s, `"'`) != s {
		return nil, errors.New("URL must not begin or end with quotes")
	}
	u, err := url.Parse(s)
	if err != nil {
		return nil, err
	}
	if u.Path = strings.TrimRight(u.Path, "/"); u.Path != "" && !strings.HasPrefix(u.Path, "/") {
		u.Path = "/" + u.Path
	}
	return u, nil
}
