// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package memory_test

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// row is one load under one cap. The outcomes are nil if the load has not run.
type row struct {
	kind         kind
	capMiB, size int
	stock, node  *outcome
}

// table formats the rows that have run as Markdown.
func table(rows []*row) string {
	var b strings.Builder
	b.WriteString("\n")
	b.WriteString("| Cap | Load | Size | Prometheus | Peak | Deucalion | Peak |\n|---|---|---|---|--:|---|--:|\n")
	for _, r := range rows {
		if r.node == nil {
			continue
		}
		node := r.node.String()
		if verdict(r.stock, r.node) != nil {
			node = "**" + node + " (FAIL)**"
		}
		fmt.Fprintf(&b, "| %d MiB | %s | %s %s | %s | %d MiB | %s | %d MiB |\n",
			r.capMiB, r.kind.name, thousands(r.size), r.kind.unit, r.stock, r.stock.peakMiB, node, r.node.peakMiB)
	}
	return b.String() + "\n"
}

func thousands(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", thousands(n/1000), n%1000)
}

// details describes o for the test log.
func (o *outcome) details() string {
	s := fmt.Sprintf("%s, %d operations accepted in %s, peak %d MiB", o, o.accepted, o.elapsed.Round(100*time.Millisecond), o.peakMiB)
	if err := cmp.Or(o.crash, o.fault, o.reason); err != nil {
		s += fmt.Sprintf(": %.400s", err)
	}
	return s
}
