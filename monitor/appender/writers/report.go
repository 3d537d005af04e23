// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import "slices"

// IsReportName reports whether name is that of a series that describes a scrape, such as up.
func IsReportName(name string) bool { return slices.Contains(reportMetrics, name) }
