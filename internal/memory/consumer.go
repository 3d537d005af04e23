// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

// Consumer identifies a user of memory. The names appear in the HTTP API and in metric labels, so
// they must not change.
type Consumer int

// Retained data.
const (
	Series      Consumer = iota // The series table, and the labels and postings of the active memtable.
	HATracker                   // The per-series state of HA deduplication.
	Metadata                    // Types, units and help texts.
	Exemplars                   // The exemplar ring.
	ScrapeCache                 // The caches of this node's scrape loops.
)

// Samples in active and frozen memtables. They have one allowance in common.
const (
	Samples    Consumer = iota + ScrapeCache + 1 // In-order floats, and the overhead of flushing.
	OutOfOrder                                   // Out-of-order samples of all types.
	Histograms                                   // In-order native histograms.
)

// Work in progress.
const (
	Requests Consumer = iota + Histograms + 1 // Remote write and OTLP requests, and the results of rule backfills.
	Scrapes                                   // Scrape responses that are being read, parsed or committed.
	Queries                                   // Queries and other reads.

	// ResultCache only borrows unused memory, so it reduces no other allowance.
	ResultCache

	numConsumers
)

var names = [numConsumers]string{
	Series: "series", HATracker: "ha_tracker", Metadata: "metadata", Exemplars: "exemplars", ScrapeCache: "scrape_cache",
	Samples: "samples", OutOfOrder: "out_of_order", Histograms: "histograms",
	Requests: "requests", Scrapes: "scrapes", Queries: "queries", ResultCache: "result_cache",
}

func (c Consumer) String() string { return names[c] }

func (c Consumer) isRetained() bool { return c <= ScrapeCache }

// account returns the consumer whose allowance c is charged to.
func (c Consumer) account() Consumer {
	if c == OutOfOrder || c == Histograms {
		return Samples
	}
	return c
}
