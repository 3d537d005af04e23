// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package plural formats counts for messages.
package plural

import "fmt"

// Count returns n and a noun with a regular plural, such as "1 block" or "2 blocks".
func Count[T int | int64](n T, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
