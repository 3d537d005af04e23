// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package ingest turns the responses of a scrape target into samples, with the results of
// Prometheus's scrape loop: relabeling, limits, stale markers, exemplars and metadata.
//
// Almost every response equals the previous one, except for its values. So the Cache of a target
// keeps the text between the values, its layout (layout.go). A line that still has that text costs a
// comparison and the parsing of a number (match.go). Any other line goes to Prometheus's parser
// (parse.go), and so does the whole response if its samples depend on other lines, or if it is not
// text. Either way, the sample then takes the same path (sample.go).
//
// The instances of one program mostly have the same layout, so they share it (share.go).
package ingest
