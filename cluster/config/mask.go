// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/deucaliondb/deucalion/internal/redact"
)

// masker replaces the secrets in YAML files.
type masker struct {
	placeholder func(secret string) string
	secret      map[*yaml.Node]bool // The scalars that are the value of a secret setting.
	visited     map[visit]bool
}

// visit is a node as the value of a setting. Aliases make one node the value of several settings.
type visit struct {
	node        *yaml.Node
	parent, key string
}

func newMasker(placeholder func(secret string) string) *masker {
	return &masker{placeholder: placeholder, secret: map[*yaml.Node]bool{}, visited: map[visit]bool{}}
}

// render returns the first document of a file in block style, without secrets and comments. It fails
// for a file that is not a mapping or a list, such as a password that a pattern has matched.
func (m *masker) render(file []byte) (text string, ok bool) {
	var document yaml.Node
	if err := yaml.Unmarshal(file, &document); err != nil {
		return "", false
	}
	if len(document.Content) == 0 {
		return "", true
	}
	root := document.Content[0]
	if root.Kind == yaml.ScalarNode {
		return "", root.Tag == "!!null"
	}
	m.findSecrets(root, "", "")
	m.mask(root)
	var out strings.Builder
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	err := encoder.Encode(root)
	return out.String(), err == nil
}

// findSecrets records the secrets within n, which is the value of key in the section parent.
func (m *masker) findSecrets(n *yaml.Node, parent, key string) {
	if m.visited[visit{n, parent, key}] {
		return
	}
	m.visited[visit{n, parent, key}] = true
	switch n.Kind {
	case yaml.AliasNode:
		m.findSecrets(n.Alias, parent, key)
	case yaml.MappingNode:
		m.findRelabeledSecret(n)
		for i := 0; i+1 < len(n.Content); i += 2 {
			name, value := n.Content[i], n.Content[i+1]
			switch {
			case name.Tag == "!!merge":
				m.findSecrets(value, parent, key)
			case name.Kind == yaml.AliasNode:
				m.findSecrets(value, key, name.Alias.Value)
			default:
				m.findSecrets(value, key, name.Value)
			}
		}
	case yaml.ScalarNode:
		m.secret[n] = m.secret[n] || redact.IsSecret(parent, key)
	default:
		for _, element := range n.Content {
			m.findSecrets(element, parent, key)
		}
	}
}

// findRelabeledSecret records the values of a secret URL parameter in a relabeling rule.
func (m *masker) findRelabeledSecret(mapping *yaml.Node) {
	settings := map[string]*yaml.Node{}
	for pair := range slices.Chunk(mapping.Content, 2) {
		settings[pair[0].Value] = cmp.Or(pair[1].Alias, pair[1])
	}
	label, replacement := settings["target_label"], settings["replacement"]
	if label != nil && replacement != nil && redact.IsSecretReplacement(label.Value, replacement.Value) {
		m.secret[replacement] = true
	}
	var names []string
	sources, regex := settings["source_labels"], settings["regex"]
	if sources != nil && regex != nil && sources.Decode(&names) == nil && redact.IsSecretRegex(names, regex.Value) {
		m.secret[regex] = true
	}
}

// mask removes the secrets, comments and styles within n.
func (m *masker) mask(n *yaml.Node) {
	n.HeadComment, n.LineComment, n.FootComment, n.Style = "", "", "", 0
	m.maskValue(n)
	for _, child := range n.Content {
		m.mask(child)
	}
}

// maskValue replaces the secret in the value of n, and reports whether there was one.
func (m *masker) maskValue(n *yaml.Node) bool {
	redacted := redact.Text(n.Value)
	switch {
	case m.secret[n] && n.Value != "":
		n.Value, n.Tag = m.placeholder(n.Value), "!!str"
	case m.secret[n] && (n.Tag != "!!null" && n.Tag != "!!str" || n.Anchor != ""):
		// YAML has taken an unquoted secret for a tag or an anchor.
		n.Value, n.Tag, n.Anchor = m.placeholder(n.Tag+n.Anchor), "!!str", ""
	case redacted != n.Value:
		n.Value = redacted + " " + m.placeholder(n.Value)
	default:
		return false
	}
	return true
}

// numberedPlaceholders gives equal secrets the same number, so that a comparison of masked files shows
// which secrets have changed.
func numberedPlaceholders() func(secret string) string {
	numbers := map[string]int{}
	return func(secret string) string {
		if numbers[secret] == 0 {
			numbers[secret] = len(numbers) + 1
		}
		return fmt.Sprintf("<secret %d>", numbers[secret])
	}
}
