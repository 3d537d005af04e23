// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package textfile

import (
	"fmt"
	"unicode"
)

// DescribeInvisible returns a phrase such as "contains a control character (U+001B)" for the first
// character of line that an editor shows as a space or not at all. It returns "" if there is none
// other than spaces and tabs.
func DescribeInvisible(line string) string {
	for _, r := range line {
		switch {
		case r == ' ', r == '\t':
		case r == '\u00a0', r == '\u202f':
			return fmt.Sprintf("contains non-breaking spaces (%U)", r)
		case unicode.IsControl(r):
			return fmt.Sprintf("contains a control character (%U)", r)
		case unicode.In(r, unicode.Z, unicode.Cf):
			return fmt.Sprintf("contains an invisible character (%U)", r)
		}
	}
	return ""
}

// DescribePunctuation is like DescribeInvisible, but for punctuation outside ASCII. It names only
// the class of the character, which may be part of a password.
func DescribePunctuation(line string) string {
	for _, r := range line {
		switch {
		case r <= unicode.MaxASCII:
		case unicode.Is(unicode.Quotation_Mark, r):
			return "contains typographic quotes"
		case unicode.Is(unicode.Dash, r):
			return "contains a typographic dash"
		case unicode.IsPunct(r):
			return "contains punctuation that is not ASCII"
		}
	}
	return ""
}
