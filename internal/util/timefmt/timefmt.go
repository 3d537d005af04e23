// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package timefmt formats sample timestamps for messages.
package timefmt

import "time"

// Millis formats a Unix timestamp in milliseconds as RFC 3339 in UTC, without fractions of a second.
func Millis(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
