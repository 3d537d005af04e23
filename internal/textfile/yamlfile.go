// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package textfile

// The code in yamlfile*.go reads the YAML files that users write. Every reader of such a file
// passes its errors through ParseYAML or ExplainYAML, so that they name the line and the cause, and
// quote no secret.

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sort"
	"strings"

	yamlv2 "go.yaml.in/yaml/v2"
	"go.yaml.in/yaml/v3"
)

// ErrDocuments means that a file has several documents that are not empty.
var ErrDocuments = errors.New(`only one YAML document is allowed; remove the "---"`)

// ParseYAML converts a file to UTF-8 and passes it to parse. It passes an error through
// ExplainYAML.
func ParseYAML[T any](file []byte, parse func(text []byte) (T, error)) (result T, err error) {
	text, err := decodeText(file)
	if err != nil {
		return result, err
	}
	result, err = parse(text)
	return result, ExplainYAML(text, err)
}

func decodeText(file []byte) ([]byte, error) {
	text, err := Decode(file)
	if err != nil {
		return text, err
	}
	return text, CheckUTF8(text)
}

// YAMLRoot returns the root of the only document in text, or nil if all documents are empty.
func YAMLRoot(text []byte) (root *yaml.Node, _ error) {
	for d := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var document yaml.Node
		switch err := d.Decode(&document); {
		case errors.Is(err, io.EOF):
			return root, nil
		case err != nil:
			return nil, err
		case len(document.Content) == 0 || document.Content[0].Tag == "!!null":
		case root != nil:
			return nil, fmt.Errorf("line %d: %w", document.Line, ErrDocuments)
		default:
			root = document.Content[0]
		}
	}
}

// DecodeYAML is like YAMLRoot, but decodes the document strictly and as YAML 1.1, like Prometheus
// and Thanos.
func DecodeYAML[T any](text []byte) (*T, error) {
	value, err := decodeStrictly[T](text)
	if err == nil {
		return value, nil
	}
	line := FindLine(text, err, decodeStrictly[T])
	if line == 0 {
		return nil, err
	}
	return nil, fmt.Errorf("line %d: %w", line, err)
}

func decodeStrictly[T any](text []byte) (value *T, _ error) {
	d := yamlv2.NewDecoder(bytes.NewReader(text))
	d.SetStrict(true)
	for {
		var document *T
		switch err := d.Decode(&document); {
		case errors.Is(err, io.EOF):
			return value, nil
		case value != nil && document != nil:
			return nil, ErrDocuments
		case err != nil:
			return nil, err
		case document != nil:
			value = document
		}
	}
}

// FindLine returns the line that causes err, which parse has returned for text. It returns 0 if err
// already names a line. Prometheus validates values without their positions, but the shortest start
// of the text that fails in the same way ends with the cause.
func FindLine[T any](text []byte, err error, parse func([]byte) (T, error)) int {
	if reportedLine(err) != 0 {
		return 0
	}
	lines := slices.Collect(bytes.Lines(text))
	n := sort.Search(len(lines), func(n int) bool {
		_, startErr := parse(bytes.Join(lines[:n+1], nil))
		return startErr != nil && startErr.Error() == err.Error()
	})
	if n == len(lines) {
		return 0
	}
	return n + 1
}

// UnmarshalByExtension decodes a file as Prometheus's file discovery does: as JSON if path ends in
// .json, and otherwise as strict YAML.
func UnmarshalByExtension(path string, file []byte, to any) error {
	if !strings.EqualFold(filepath.Ext(path), ".json") {
		return yamlv2.UnmarshalStrict(file, to)
	}
	err := json.Unmarshal(file, to)
	syntax, isSyntax := errors.AsType[*json.SyntaxError](err)
	switch {
	case !isSyntax:
		return err
	case HasByteOrderMark(file):
		return errors.New("line 1: JSON must not start with a byte order mark; save the file as UTF-8 without BOM")
	}
	return fmt.Errorf("line %d: %w", lineAt(file, int(syntax.Offset)), err)
}
