// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/alecthomas/kingpin/v2"
)

const (
	maxSuggestions = 3
	maxTypos       = 3
)

// suggestFlag adds the flags that resemble the unknown one to err.
func suggestFlag(err syntaxError, unknown string, args []string) error {
	// kingpin reports -config.file as the short flag -c.
	i := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, unknown) })
	if i >= 0 && !strings.HasPrefix(unknown, "--") {
		unknown, _, _ = strings.Cut(args[i], "=")
	}
	similar := similarFlags(strings.ToLower(strings.TrimLeft(unknown, "-")), err.app.Model().Flags)
	if len(similar) == 0 || len(similar) > maxSuggestions {
		return err
	}
	return fmt.Errorf("%w; did you mean --%s?", err, strings.Join(similar, " or --"))
}

// similarFlags returns the names that the fewest typos turn into typed. If none is close, it returns
// those that contain the words of typed, or that typed starts with.
func similarFlags(typed string, flags []*kingpin.FlagModel) []string {
	typed = strings.ReplaceAll(typed, "_", "-")
	var closest, partial []string
	fewest := min(maxTypos, (len(typed)+1)/4)
	for _, f := range flags {
		name := f.Name
		if f.IsBoolFlag() && strings.HasPrefix(typed, "no-") {
			name = "no-" + name
		}
		typos := editDistance(typed, name)
		overlaps := len(typed) >= 3 && containsWords(name, typed) || strings.HasPrefix(typed, name)
		switch {
		case typos < fewest:
			fewest, closest = typos, []string{name}
		case typos == fewest:
			closest = append(closest, name)
		case overlaps:
			partial = append(partial, name)
		}
	}
	if len(closest) > 0 {
		return closest
	}
	return partial
}

func containsWords(name, typed string) bool {
	words := strings.FieldsFunc(typed, func(r rune) bool { return r == '.' || r == '-' })
	return !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(name, word) })
}

// editDistance counts the insertions, deletions, replacements and swaps of adjacent bytes that turn
// a into b.
func editDistance(a, b string) int {
	var previous, beforePrevious []int
	for i := range len(a) + 1 {
		row := make([]int, len(b)+1)
		for j := range row {
			switch {
			case i == 0 || j == 0:
				row[j] = i + j
			case a[i-1] == b[j-1]:
				row[j] = previous[j-1]
			default:
				row[j] = 1 + min(previous[j-1], previous[j], row[j-1])
			}
			swapped := i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1]
			if swapped {
				row[j] = min(row[j], 1+beforePrevious[j-2])
			}
		}
		previous, beforePrevious = row, previous
	}
	return previous[len(b)]
}
