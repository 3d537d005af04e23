// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package testnode

import (
	"reflect"

	"github.com/prometheus/prometheus/scrape"
)

// ShareScrapeOffsets makes a scrape manager of Prometheus scrape each target at the same times as a
// node. It also saves the lookup of the hostname, which fails in simulated time.
func ShareScrapeOffsets(o *scrape.Options) {
	hostname := reflect.ValueOf(o).Elem().FieldByName("fqdn")
	*(*string)(hostname.Addr().UnsafePointer()) = "deucalion"
}
