// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bundle

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/deucaliondb/deucalion/internal/util/redact"
)

// masker replaces the secrets in YAML files. Equal secrets get the same number, so that a comparison
// of the results shows which secrets have changed.
type masker struct {
	numbers map[string]int
	secret  map[*yaml.Node]bool // The scalars that are the value of a secret setting.
	visited map[visit]bool
}

// visit is a node as the value of a setting. Aliases make one node the value of several settings.
type visit struct {
	node        *yaml.Node
	parent, key string
}

func newMasker() *masker {
	return &masker{numbers: map[string]int{}, secret: map[*yaml.Node]bool{}, visited: map[visit]bool{}}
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

// mask removes the secrets, comments and styles within n.
func (m *masker) mask(n *yaml.Node) {
	n.HeadComment, n.LineComment, n.FootComment, n.Style = "", "", "", 0
	redacted := redact.Text(n.Value)
	switch {
	case m.secret[n] && n.Value != "":
		n.Value, n.Tag = m.placeholder(n.Value), "!!str"
	case m.secret[n] && (n.Tag != "!!null" && n.Tag != "!!str" || n.Anchor != ""):
		// YAML has taken an unquoted secret for a tag or an anchor.
		n.Value, n.Tag, n.Anchor = m.placeholder(n.Tag+n.Anchor), "!!str", ""
	case redacted != n.Value:
		n.Value = redacted + " " + m.placeholder(n.Value)
	}
	for _, child := range n.Content {
		m.mask(child)
	}
}

func (m *masker) placeholder(secret string) string {
	if m.numbers[secret] == 0 {
		m.numbers[secret] = len(m.numbers) + 1
	}
	return fmt.Sprintf("<secret %d>", m.numbers[secret])
}
