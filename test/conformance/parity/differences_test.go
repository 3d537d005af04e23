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
		reason:     "The User-Agent is Prometheus/ followed by the version of Deucalion.",
		cluster:    []string{userAgent},
		prometheus: []string{userAgent},
	},
	{
		reason:     "A target moves to another node after a failed scrape, and that node counts its series as added.",
		cluster:    []string{seriesAddedAfterMove},
		prometheus: []string{seriesAddedAfterMove},
	},
	{
		reason:  "A scrape that fails midway marks all series of the target as stale. Prometheus misses those that it had already parsed.",
		cluster: []string{`ANY (syntax-error|sample-limit|label-limit|label-length|legacy-names) before{} stale@4`},
	},
	{
		reason:     "After a scrape that has failed midway, Prometheus can write stale markers for series that it never stored.",
		prometheus: []string{`ANY sample-limit second{} (stale@5|metadata unknown "" "")`},
	},
	{
		reason:  "Several new samples of a series in descending order are all stored. Without a window, Prometheus stores only the first.",
		window:  noWindow,
		cluster: []string{`stored descending sequence{} 1?[02468]@0-\S+`},
	},
	{
		reason:     "A sample that is too old for the window is dropped alone. Prometheus fails the whole scrape.",
		window:     withWindow,
		cluster:    []string{`ANY day-old (up{} 1|before{} 4|after{} 4|scrape_samples_\w+{} 3)@4`},
		prometheus: []string{`ANY day-old (up{} 0|after{} stale|scrape_samples_\w+{} [12])@4`},
	},
	{
		reason:  "A series that gains an explicit timestamp gets a stale marker at the time of that scrape. Prometheus stores it only with a window.",
		window:  noWindow,
		cluster: []string{`stored gains-timestamp changing{} stale@4`},
	},
	{
		reason:     "A series that one rule group stops returning gets no stale marker if another group has written it since.",
		prometheus: []string{`ANY rules two_groups{} stale@\d+`},
	},
	{
		reason: "Only stored samples are sent. Prometheus also sends repeated samples, and second values that it does not store.",
		prometheus: []string{
			`SENT (timestamps|tracked)(-failing)? cached{} \S+( again)+`,
			`SENT overlapping sequence{} \S+( again)+`,
			`SENT label-(drop|order) conflict{} 2@\d`,
			`SENT own-up up{} 1@(\d|10)`,
		},
	},
	{
		reason:  "Every newly stored sample is sent. Prometheus skips those with a timestamp from before the start of the queue.",
		cluster: []string{`(v1|v1-all|v1-classic|v2) minutes-old old{} (\d@\d-20m0s|metadata unknown "" "")`},
	},
	{
		reason:     "Metadata is stored by metric name, so remote write 2.0 sends all series of a name with the metadata that was stored last.",
		cluster:    []string{ambiguousType, `v2 type-change migrating{} metadata histogram "" ""`},
		prometheus: []string{ambiguousType},
	},
	{
		reason:     "Metadata comes from the writes of the last one to two hours. Prometheus lists that of its targets.",
		cluster:    []string{`stored metadata migrating histogram "" ""`},
		prometheus: []string{`stored metadata (old_name|unused) gauge "" ""`},
	},
	{
		reason:     "Remote write 1.0 sends the stored metadata, which omits a metric that has no series or is renamed by relabeling.",
		prometheus: []string{`v1 metadata (old_name|unused) gauge "" ""`},
	},
	{
		reason:     "Native histograms omit their empty buckets, because those depend on the chunks, which differ between the nodes.",
		cluster:    []string{`stored native-growing size{} \{count_int:1 .*<length:1 > positive_deltas:1 \}@0`},
		prometheus: []string{`stored native-growing size{} \{count_int:1 .*<length:2 > positive_deltas:1 positive_deltas:-1 \}@0`},
	},
}
