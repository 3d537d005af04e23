// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sharding_test

import (
	"math/rand/v2"
	"regexp"
	"strings"
)

// grammar has the alternatives for each <symbol>. It covers the shapes in pushdown.lua, and with
// <unusual> those next to them. Rounding errors depend on the order of additions, and ties on the
// order of series, so discontinuous functions get exact or distinct inputs. Steps and moduli
// divide 10 minutes, to which the samples are aligned.
var grammar = map[string][]string{
	"query": {`<vector>`, `<vector>`, `<vector>`, `<aggregation>`, `<join>`, `<join>`, `<sort>(<vector>)`, `<histogram>`},
	"vector": {
		`<leaf>`, `<aggregation>`, `<aggregation>`, `<aggregation>`, `(<join>)`, `(<join>)`, `<call>`, `<call>`, `<subquery>`,
		`-<vector>`, `<vector> <arithmetic> <scalar>`, `(<scalar> <arithmetic> <vector>)`, `(<vector> <comparison> <number>)`,
		`(<number> <comparison> <vector>)`, `<unusual>`,
	},
	"leaf": {
		`<gauge>`, `<gauge>`, `<gauge><modifier>`, `<distinct>`, `<rate>(<counter>[<range>]<modifier>)`,
		`<over_time>(<gauge>[<range>]<modifier>)`, `<exact>`, `<of_histogram>`,
	},
	"exact": {
		`<spread>(free_bytes{<matcher>}[<range>])`, `predict_linear(free_bytes[<range>]<modifier>, 600)`, `timestamp(<gauge><modifier>) % 600`,
		`quantile_over_time(0.3, <gauge>[<range>])`, `absent_over_time(<gauge>[<range>])`, `absent(<gauge>)`, `resets(<counter>[<range>])`,
		`<rounding>(<gauge>)`, `<rounding>(max <grouping> (<gauge>))`, `round(min(<gauge>), 7)`, `exp(sum(up))`,
		`count_values <grouping> ("value", <gauge>)`, `<top> <grouping> (2, <distinct>)`, `<deviation> <grouping> (<distinct>)`,
		`<spread>(max <grouping> (free_bytes)[<steps>])`, `<rate>(sum <grouping> (<counter>)[<steps>])`, `resets(sum(<counter>)[<steps>])`,
		`(time() - timestamp(<gauge>))`, `count(<gauge>) ^ 2`, `(count <grouping> (up) == 4)`, `max(<gauge>) atan2 min(free_bytes)`,
	},
	"distinct": {`free_bytes{<matcher>}<modifier>`, `sum by (instance, job) (free_bytes)`, `avg_over_time(free_bytes[<range>])`},
	"aggregation": {
		`<aggregator> <grouping> (<vector>)`, `<aggregator> <grouping> (<vector>)`, `<aggregator>(<vector>) <grouping>`,
		`quantile <grouping> (0.7, <leaf>)`,
	},
	"join": {
		`<vector> <set> <matching> <vector>`, `<leaf> <set> <matching> <leaf> <set> <vector>`, `<leaf> <operator> (1.37 * <leaf>)`,
		`sum by (job) (<vector>) <operator> (1.37 * max by (job) (<vector>))`, `<gauge> <operator> <by_target> (1.37 * <gauge>)`,
		`(<vector>) <operator> on (zone) group_left () (1.37 * avg by (zone) (<vector>))`,
		`(<vector>) * <by_target> group_left (version) build_info{<matcher>}`, `<vector> or <matching> vector(<number>)`,
		`<vector> and on () <calendar>() >= 0`, `vector(1) <set> <matching> <vector>`, `sum(<vector>) + <calendar>()`,
	},
	"call": {
		`abs(<vector>)`, `<curve>(abs(<vector>) + 2)`, `clamp_min(<vector>, <number>)`, `clamp_max(<vector>, <number>)`, `clamp(<vector>, 1, 5000)`,
		`label_replace(<vector>, "new", "x$1", "<label>", "(.+)")`, `label_join(<vector>, "new", "#\")", "job", "<label>")`, `absent(<vector>)`,
		`label_replace(<vector>, "zone", "", "", "")`,
	},
	"subquery": {`<over_time>((<vector>)[<steps>]<modifier>)`, `<over_time>(<aggregation>[<steps>])`, `quantile_over_time(0.3, (<leaf>)[<steps>])`},
	"histogram": {
		`<native>`, `sum <grouping> (<native>)`, `avg <grouping> (<native>)`, `sum(<native>) / <scalar>`, `-sum(<native>)`,
		`<native> * <by_target> group_left (version) build_info`, `build_info * <by_target> group_right (version) <native>`,
		`sum_over_time(sum(<native>)[<steps>])`, `<aggregator> <grouping> (<native>)`, `(sum(<native>) or vector(0))`,
	},
	"of_histogram": {
		`histogram_quantile(0.83, sum by (le, <label>) (rate(latency_bucket{<restart>}[<range>])))`, `histogram_quantile(0.43, latency_bucket)`,
		`histogram_quantile(0.83, sum <grouping> (<native>))`, `histogram_fraction(0, 2, sum <grouping> (<native>))`,
		`histogram_count(<histogram>)`, `histogram_sum(<histogram>)`, `histogram_avg(<histogram>)`,
	},
	"unusual": {
		`<sort>(1.5 - <vector>) * 100`, `timestamp(<aggregation>)`, `label_replace(<vector>, "shard", "9", "", "")`, `sum by ("a.b", job) (<vector>)`,
		`clamp_max(<vector>, scalar(count(up)))`, `sum(vector(1))`, `vector(time())`, `(<vector> or -vector(1))`, `sum_over_time(sum(<gauge>)[10s:1500ms])`,
		`max_over_time(sum(<gauge>)[1m:5m])`, `(<gauge> * ignoring () group_left (job) up)`, `count_values("shard", <gauge>)`,
		"<vector> # ) \"\n", `<aggregator> by (__name__) ({__name__=~".+e_bytes", __name__!="response_bytes"})`,
	},

	"gauge":   {`free_bytes`, `free_bytes{<matcher>}`, `size_bytes{<matcher>}`, `up{<matcher>}`, `{"free_bytes", <matcher>}`},
	"counter": {`requests_total{<restart>, <matcher>}`},
	"native":  {`rate(duration_seconds{<matcher>}[<range>])`, `increase(response_bytes[<range>])`, `duration_seconds{<matcher>}`},
	"restart": {`instance!="host4"`, `instance!="host4"`, withRestart},
	"matcher": {``, ``, ``, ``, `job="api"`, `zone=~'z[01]'`, "instance!=`host1`", `job="none"`, `shard="1"`, `shard!="0"`, `"shard"=~"0|2"`},
	"label":   {`job`, `zone`, `instance`, `shard`},
	"grouping": {
		``, ``, `by (<label>)`, `by (<label>)`, `BY (job, <label>)`, `without (<label>)`, `without (instance, <label>)`, `without ()`,
	},
	"matching":  {``, ``, `on ()`, `on (<label>)`, `ignoring (<label>)`, `<by_target>`},
	"by_target": {`on (instance)`, `on (instance, shard)`, `ignoring (version, code)`, `ignoring (version, code, shard)`},
	"modifier":  {``, ``, ``, ``, ` offset 4m`, ` offset -90s`, ` offset 1500ms`, ` @ end()`, ` @ start() offset -30m`},
	"range":     {`2m`, `5m`, `17m30s`, `300`},
	"steps":     {`10m:1m`, `7m:40s`, `5m:`, `21m:200s`},
	"number":    {`0.513`, `2.71`, `-1.19`, `4.0517e+3`, `(3.1 / 7)`},
	"scalar":    {`<number>`, `<number>`, `<number>`, `(time() % 600 + 0.3)`, `scalar(sum(<gauge>) + 0.3)`},

	"operator":   {`<arithmetic>`, `<arithmetic>`, `<comparison>`},
	"comparison": {`>`, `<`, `>=`, `<=`, `!=`, `> bool`},
	"arithmetic": strings.Fields(`+ - * /`),
	"set":        strings.Fields(`and or unless OR`),
	"aggregator": strings.Fields(`sum SUM min max avg count group`),
	"deviation":  strings.Fields(`stddev stdvar`),
	"top":        strings.Fields(`topk bottomk`),
	"sort":       strings.Fields(`sort sort_desc`),
	"rate":       strings.Fields(`rate irate increase`),
	"over_time":  strings.Fields(`sum_over_time min_over_time max_over_time avg_over_time count_over_time last_over_time present_over_time`),
	"spread":     strings.Fields(`delta idelta deriv changes stddev_over_time stdvar_over_time`),
	"rounding":   strings.Fields(`ceil floor round sgn`),
	"curve":      strings.Fields(`sqrt ln log2 log10`),
	"calendar":   strings.Fields(`minute hour day_of_week day_of_month days_in_month month year`),
}

// withRestart is a matcher that includes the target whose counters are reset.
const withRestart = `instance=~"host.+"`

var grammarSymbol = regexp.MustCompile(`<[a-z_]+>`)

// expand replaces the symbols in text at random. Vectors are nested up to the given depth.
func expand(r *rand.Rand, text string, depth int) string {
	return grammarSymbol.ReplaceAllStringFunc(text, func(symbol string) string {
		alternatives, remaining := grammar[strings.Trim(symbol, "<>")], depth
		if symbol == "<vector>" {
			if depth == 0 {
				alternatives = grammar["leaf"]
			}
			remaining--
		}
		return expand(r, alternatives[r.IntN(len(alternatives))], remaining)
	})
}
