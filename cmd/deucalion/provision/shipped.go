// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"embed"
	"fmt"
	"regexp"
)

// shippedFiles has copies of files in deploy/, because a package can embed only its own files.
//
//go:generate cp ../../../deploy/compose/haproxy.cfg ../../../deploy/compose/nginx.conf shipped/
//go:generate cp ../../../deploy/prometheus/alerts.yml ../../../deploy/prometheus/deucalion-alerts.yml shipped/
//go:embed shipped
var shippedFiles embed.FS

// edit replaces all matches of a regular expression.
type edit struct{ pattern, replacement string }

// derive returns a shipped file after the edits. Each edit must match, so that the tests fail if a
// change of the shipped file defeats one.
func derive(name string, edits ...edit) (string, error) {
	shipped, err := shippedFiles.ReadFile("shipped/" + name)
	if err != nil {
		return "", err
	}
	text := string(shipped)
	for _, e := range edits {
		pattern := regexp.MustCompile(e.pattern)
		if !pattern.MatchString(text) {
			return "", fmt.Errorf("the built-in file %s does not match %q", name, e.pattern)
		}
		text = pattern.ReplaceAllString(text, e.replacement)
	}
	return text, nil
}
