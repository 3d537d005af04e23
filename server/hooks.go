// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"net/http"

	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/island"
	"github.com/deucaliondb/deucalion/monitor/rules"
	"github.com/deucaliondb/deucalion/monitor/scrape"
)

// Hooks let tests run a Server in a simulated environment. Production code uses the zero value.
//
// The options of the components have the remaining hooks. Cluster.Node has the cluster's network,
// the disk and the wall clock, and Scrape, Rules and RemoteWrite have their HTTP clients.
type Hooks struct {
	// Listen replaces the sockets of the HTTP server.
	Listen web.BindFunc
	// OpenBucket replaces the bucket of LongTerm.ConfigFile, which is then not read.
	OpenBucket func() (objstore.Bucket, error)
	// WrapScrapes intercepts the samples of all scrapes.
	WrapScrapes func(promstorage.AppendableV2) promstorage.AppendableV2
	// FormatLevel makes the node behave like a release with this log format level.
	FormatLevel uint32
	// BeforeClose runs during the shutdown, when all components but the FSM have stopped. A test
	// that uses the Components concurrently waits for its calls there.
	BeforeClose func()
}

// Components are the parts of a Server that tests inspect and call.
type Components struct {
	FSM        *fsm.FSM
	Cluster    *cluster.Node
	Imports    *imports.Importer
	Digests    *consistency.Comparer
	Appender   *appender.Appendable
	Island     *island.Island
	Quarantine *quarantine.Quarantine
	LongTerm   *LongTerm
	Scraper    *scrape.Scraper
	Ruler      *rules.Ruler
	// Handler serves the HTTP API.
	Handler http.Handler
}

// Components returns the parts of s, for tests. Start must have succeeded.
func (s *Server) Components() Components {
	r := s.replication
	return Components{
		FSM: r.FSM, Cluster: r.Cluster, Imports: r.Imports, Digests: r.Digests, Appender: r.Appender, Island: r.Island,
		Quarantine: s.quarantine, LongTerm: s.longTerm, Scraper: s.monitoring.scraper, Ruler: s.monitoring.ruler,
		Handler: s.handler,
	}
}

// Abort ends the goroutines of s and closes its files, for tests that outlive a simulated crash or
// a fatal error. It runs the shutdown with all timeouts expired, or waits for the one that Stop has
// begun.
func (s *Server) Abort() {
	expired, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.shutdown.Run(expired) // The aborted steps fail.
}
