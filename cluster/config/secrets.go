// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"go.yaml.in/yaml/v3"
)

// A backup has the pushed configuration without its secrets. Files that are secret as a whole are left
// out, and secret settings have a placeholder. An extra file lists both. No setting names that file, so
// every release refuses to run the result.

const (
	missingSecretsFile = "MISSING-SECRETS.txt"
	removedSecret      = "SECRET_REMOVED_FROM_BACKUP"
)

// WithoutSecrets returns s without its passwords and keys. It also removes the comments outside rule
// files, which can hold old passwords. Applying it again changes nothing.
func (s Stored) WithoutSecrets() (Stored, error) {
	b, err := s.Files()
	if err != nil {
		return Stored{}, err
	}
	isDone := len(b.MissingSecrets()) > 0 && b.Validate() != nil
	if !isDone {
		s.Archive, err = b.withoutSecrets().Pack()
	}
	return s, err
}

// MissingSecrets names the files and settings that Stored.WithoutSecrets has removed from b.
func (b Bundle) MissingSecrets() []string {
	return strings.FieldsFunc(string(b[missingSecretsFile]), func(r rune) bool { return r == '\n' })
}

func (b Bundle) withoutSecrets() Bundle {
	named, err := collect(b)
	public := Bundle{}
	var missing []string
	for _, name := range b.names() {
		text, ok := b[name], true
		var settings []string
		switch {
		case err != nil: // Any file may be a password.
			ok = false
		case named.opaque[name]:
			text, ok = onlyCertificates(text)
		case named.hasSettings[name]:
			text, settings, ok = removeSecretSettings(name, text)
		}
		if ok {
			public[name] = text
		} else {
			missing = append(missing, "the file "+name)
		}
		for _, setting := range settings {
			missing = append(missing, setting+" in "+name)
		}
	}
	if len(missing) > 0 {
		public[missingSecretsFile] = []byte(strings.Join(missing, "\n") + "\n")
	}
	return public
}

// onlyCertificates returns the PEM blocks of a file, unless it has none or a block of another kind.
func onlyCertificates(file []byte) (certificates []byte, ok bool) {
	for block, rest := pem.Decode(file); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			return nil, false
		}
		certificates = append(certificates, pem.EncodeToMemory(block)...)
	}
	return certificates, certificates != nil
}

// removeSecretSettings returns a YAML or JSON file without secrets and comments, and the paths of the
// secret settings. It returns a file that has neither as it is.
func removeSecretSettings(name string, file []byte) (text []byte, settings []string, ok bool) {
	var content any
	input, isJSON := file, path.Ext(name) == ".json" && json.Unmarshal(file, &content) == nil
	if isJSON {
		input, _ = json.Marshal(content) // YAML lacks some of JSON's escapes.
	}
	var document yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(input))
	err := decoder.Decode(&document)
	if errors.Is(err, io.EOF) {
		return nil, nil, true
	}
	if err != nil {
		return nil, nil, false
	}
	root := document.Content[0]
	if root.Kind == yaml.ScalarNode { // A pattern may have matched a password.
		return nil, nil, root.Tag == "!!null"
	}
	m := newMasker(func(string) string { return removedSecret })
	m.findSecrets(root, "", "")
	settings = m.strip(root, "")
	hasOneDocument := errors.Is(decoder.Decode(new(yaml.Node)), io.EOF)
	mayHaveComments := !isJSON && bytes.ContainsRune(file, '#')
	if len(settings) == 0 && !mayHaveComments && hasOneDocument {
		return file, nil, true
	}
	if isJSON {
		err = root.Decode(&content)
		text, _ = json.MarshalIndent(content, "", "  ") // It has come from JSON.
		return text, settings, err == nil
	}
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	err = encoder.Encode(root)
	return out.Bytes(), settings, err == nil
}

// strip removes the secrets and comments within n, which is at the given path. It returns the paths of
// the secrets.
func (m *masker) strip(n *yaml.Node, at string) (secrets []string) {
	n.HeadComment, n.LineComment, n.FootComment = "", "", ""
	if n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 {
		n.Style = yaml.DoubleQuotedStyle // The encoder changes the white space of some block scalars.
	}
	// A restore needs the external labels, and the manifest of a backup has them anyway.
	if !strings.HasPrefix(at, "global.external_labels.") && m.maskValue(n) {
		secrets = append(secrets, at)
	}
	for i, child := range n.Content {
		childAt := fmt.Sprintf("%s[%d]", at, i)
		if n.Kind == yaml.MappingNode {
			childAt = strings.TrimPrefix(at+"."+n.Content[i-i%2].Value, ".")
		}
		if n.Kind == yaml.MappingNode && i%2 == 0 {
			childAt = at + " (a key)" // The key itself may be the secret.
		}
		secrets = append(secrets, m.strip(child, childAt)...)
	}
	return secrets
}

// checkPlaceholders returns an error if b comes from a backup, and a secret has not been put back.
func (b Bundle) checkPlaceholders() error {
	for _, name := range b.names() {
		i := bytes.Index(b[name], []byte(removedSecret))
		if i >= 0 {
			line := 1 + bytes.Count(b[name][:i], []byte("\n"))
			return fmt.Errorf("%s: line %d: replace the value with %s by the original one", name, line, removedSecret)
		}
	}
	return nil
}

// OnlyStorage returns a configuration with the external labels and the storage section of b, which
// decide what becomes of restored samples. It has no secrets, and does nothing else.
func (b Bundle) OnlyStorage() (Bundle, error) {
	var kept struct {
		Global struct {
			ExternalLabels map[string]string `yaml:"external_labels,omitempty"`
		} `yaml:"global"`
		Storage map[string]any `yaml:"storage,omitempty"`
	}
	if err := yaml.Unmarshal(b[MainFile], &kept); err != nil {
		return nil, fmt.Errorf("%s: %w", MainFile, err)
	}
	text, err := yaml.Marshal(kept)
	return Bundle{MainFile: text}, err
}

// SaveTemp writes b to a new directory within parent, and returns that directory.
func (b Bundle) SaveTemp(parent string) (dir string, err error) {
	dir, err = os.MkdirTemp(parent, "restored-config-")
	if err != nil {
		return "", err
	}
	return dir, b.writeFiles(dir)
}
