// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package timeutil

// This file formats sample timestamps for messages.

import "time"

// FormatMillis formats a Unix timestamp in milliseconds as RFC 3339 in UTC, without fractions of a
// second.
func FormatMillis(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
