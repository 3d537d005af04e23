// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package parity_test

// The values of out_of_order_time_window.
const (
	noWindow   = "0s"
	withWindow = "1h"
)

const (
	// seriesAddedAfterMove matches the scripts that have a failed request, from the next step on.
	seriesAddedAfterMove = `ANY (status-\d+|\w+-failing|no-content-type|refused-redirect|timeout) scrape_series_added{} \d@[4-9]`
	userAgent            = `request \S+ User-Agent: \[Prometheus/\S*\]`
	ambiguousType        = `v2 as-(gauge|counter) ambiguous{} metadata (gauge|counter) "" ""`
)

// differences lists all that TestScripts excuses. Name the job, the series and if possible the sample,
// so that a pattern cannot hide another difference.
var differences = []difference{
	{
		passage:    "The `User-Agent` of a scrape is `Prometheus/` followed by Deucalion's version.",
		cluster:    []string{userAgent},
		prometheus: []string{userAgent},
	},
	{
		passage:    "When a target moves to another node, `scrape_series_added` counts its series again.",
		cluster:    []string{seriesAddedAfterMove},
		prometheus: []string{seriesAddedAfterMove},
	},
	{
		passage: "A scrape that fails midway, for example at `sample_limit`, marks all series of the target as stale.",
		cluster: []string{`ANY (syntax-error|sample-limit|label-limit|label-length|legacy-names) before{} stale@4`},
	},
	{
		passage:    "can later write markers for series that it never stored",
		prometheus: []string{`ANY sample-limit second{} (stale@5|metadata unknown "" "")`},
	},
	{
		passage: "If a scrape or a write request has several new samples of a series in descending order, all are stored.",
		window:  noWindow,
		cluster: []string{`stored descending sequence{} 1?[02468]@0-\S+`},
	},
	{
		passage:    "A sample that is too old for the out-of-order window is dropped, and the rest of its scrape is stored.",
		window:     withWindow,
		cluster:    []string{`ANY day-old (up{} 1|before{} 4|after{} 4|scrape_samples_\w+{} 3)@4`},
		prometheus: []string{`ANY day-old (up{} 0|after{} stale|scrape_samples_\w+{} [12])@4`},
	},
	{
		passage: "A series that gains an explicit timestamp gets a stale marker at the time of that scrape, even if the timestamp is later.",
		window:  noWindow,
		cluster: []string{`stored gains-timestamp changing{} stale@4`},
	},
	{
		passage:    "A series that one rule group stops returning gets no stale marker if another group has written it since.",
		prometheus: []string{`ANY rules two_groups{} stale@\d+`},
	},
	{
		passage: "Only the first sample of a series and timestamp is sent.",
		prometheus: []string{
			`SENT (timestamps|tracked)(-failing)? cached{} \S+( again)+`,
			`SENT overlapping sequence{} \S+( again)+`,
			`SENT label-(drop|order) conflict{} 2@\d`,
			`SENT own-up up{} 1@(\d|10)`,
		},
	},
	{
		passage: "A new sample is sent even if its timestamp is from before the start of the queue.",
		cluster: []string{`(v1|v1-all|v1-classic|v2) minutes-old old{} (\d@\d-20m0s|metadata unknown "" "")`},
	},
	{
		passage:    "The metadata of remote write 2.0 is looked up by metric name.",
		cluster:    []string{ambiguousType, `v2 type-change migrating{} metadata histogram "" ""`},
		prometheus: []string{ambiguousType},
	},
	{
		passage:    "Metric metadata comes from the last one to two hours of writes instead of from the targets",
		cluster:    []string{`stored metadata migrating histogram "" ""`},
		prometheus: []string{`stored metadata (old_name|unused) gauge "" ""`},
	},
	{
		passage:    "Remote write 1.0 sends the metadata of the stored metrics",
		prometheus: []string{`v1 metadata (old_name|unused) gauge "" ""`},
	},
	{
		passage:    "Native histograms omit their empty buckets.",
		cluster:    []string{`stored native-growing size{} \{count_int:1 .*<length:1 > positive_deltas:1 \}@0`},
		prometheus: []string{`stored native-growing size{} \{count_int:1 .*<length:2 > positive_deltas:1 positive_deltas:-1 \}@0`},
	},
}
