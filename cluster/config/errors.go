// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"fmt"
	"strings"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// parseFile calls parse, and adds the name of the file and the line to its error.
func parseFile[T any](name string, text []byte, parse func([]byte) (T, error)) (T, error) {
	result, err := parse(text)
	if err == nil {
		return result, nil
	}
	decoded, _ := textfile.Decode(text) // Explain reports an invalid encoding.
	line := textfile.FindLine(decoded, err, parse)
	if line != 0 {
		name = fmt.Sprintf("%s: line %d", name, line)
	}
	return result, fmt.Errorf("%s: %w", name, textfile.ExplainYAML(text, err))
}

// place returns the name of a file, and the first line in which it has value outside a comment.
func place(name string, file []byte, value string) string {
	text, _ := textfile.DecodePlain(file) // The file has been parsed.
	for i, line := range strings.Split(text, "\n") {
		before, _, found := strings.Cut(line, value)
		isWhole := before == "" || strings.ContainsAny(before[len(before)-1:], " \t'\"[,")
		if found && isWhole && !strings.Contains(before, "#") {
			return fmt.Sprintf("%s: line %d", name, i+1)
		}
	}
	return name
}
