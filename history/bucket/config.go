// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/thanos-io/objstore"
	"github.com/thanos-io/objstore/providers/azure"
	"github.com/thanos-io/objstore/providers/gcs"
	"github.com/thanos-io/objstore/providers/s3"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/history/bucket/internal/provider"
	"github.com/deucaliondb/deucalion/internal/util/yamlfile"
)

// configFile is the top level of the configuration.
type configFile struct {
	Type   string         `yaml:"type"`
	Config map[string]any `yaml:"config"`
	Prefix string         `yaml:"prefix"`
}

// providerConfigs holds the type of the "config" section for each provider.
var providerConfigs = map[objstore.ObjProvider]reflect.Type{
	objstore.S3:         reflect.TypeFor[s3.Config](),
	objstore.GCS:        reflect.TypeFor[gcs.Config](),
	objstore.AZURE:      reflect.TypeFor[azure.Config](),
	objstore.FILESYSTEM: reflect.TypeFor[provider.FilesystemConfig](),
}

const supportedTypes = "use S3, GCS, AZURE or FILESYSTEM"

var (
	reference      = regexp.MustCompile(`\$\(([a-zA-Z_0-9]+)\)`)
	shellReference = regexp.MustCompile(`\$\{[a-zA-Z_][a-zA-Z_0-9]*(:?[-=?+][^}]*)?\}`)
	// bareReference matches $NAME, and the variables of PowerShell and cmd.exe.
	bareReference = regexp.MustCompile(`\$(?:env:)?([a-zA-Z_]\w*)|%([a-zA-Z_]\w{2,})%`)
	// leadingName matches the start of a key. A typo can make a secret part of the key, as in
	// "secret_key:value", so errors print no more than this.
	leadingName = regexp.MustCompile(`^[\w.-]{0,40}`)
	// syntaxError matches the errors of the YAML scanner, which do not quote the input.
	syntaxError  = regexp.MustCompile(`^yaml: (line \d+: |did not find |found |mapping |block |could not find )`)
	duplicateKey = regexp.MustCompile(`line \d+: key "\w+" already set`)
)

// passwords are the keys whose values may contain any characters.
var passwords = []string{"config.access_key", "config.secret_key", "config.session_token", "config.client_secret"}

// parseConfig parses and checks a configuration, and returns it with Type in upper case. Errors
// name keys but no values, which rules out passing on most errors of the YAML library.
func parseConfig(file []byte) (configFile, error) { return yamlfile.Parse(file, parseConfigText) }

func parseConfigText(original []byte) (c configFile, err error) {
	text, err := expand(original)
	if err != nil {
		return c, err
	}
	tree, err := decodeTree(text)
	if err != nil {
		return c, err
	}
	kind, _ := tree["type"].(string)
	check := configChecker{kind: objstore.ObjProvider(strings.ToUpper(kind)), original: original, keys: map[string]reflect.Type{}}
	section, supported := providerConfigs[check.kind]
	switch {
	case kind == "":
		return c, errors.New(`the key "type" is missing at the top level; ` + supportedTypes)
	case !supported:
		return c, fmt.Errorf("unsupported object storage type %q; %s", leadingName.FindString(kind), supportedTypes)
	}
	addKeys(check.keys, "", reflect.TypeFor[configFile]())
	check.keys["config"] = section
	addKeys(check.keys, "config.", section)
	if err := check.mapping("", tree); err != nil {
		return c, err
	}
	decoded, err := yamlfile.Decode[configFile](text)
	if err != nil {
		return c, errors.New("type and prefix must be strings, and config must be a mapping")
	}
	decoded.Type = string(check.kind)
	return *decoded, nil
}

func decodeTree(text []byte) (map[any]any, error) {
	tree, err := yamlfile.Decode[map[any]any](text)
	switch {
	case tree != nil:
		return *tree, nil
	case err == nil:
		return nil, nil
	case errors.Is(err, yamlfile.ErrDocuments):
		return nil, fmt.Errorf("%w; earlier releases read only the first document, so delete the others to keep using the existing objects", err)
	case duplicateKey.MatchString(err.Error()):
		return nil, errors.New(duplicateKey.FindString(err.Error()))
	case syntaxError.MatchString(err.Error()):
		return nil, err
	}
	return nil, errors.New("not a YAML mapping with the keys type and config; quote values that start with a special character")
}

// expand replaces each $(NAME) with the value of that environment variable, as Thanos does.
func expand(text []byte) (out []byte, err error) {
	out = reference.ReplaceAllFunc(text, func(found []byte) []byte {
		name := string(found[2 : len(found)-1])
		value, known := os.LookupEnv(name)
		if !known {
			err = errors.Join(err, fmt.Errorf("$(%s): environment variable is not set", name))
		}
		return []byte(value)
	})
	return out, err
}

// addKeys adds the YAML keys of a struct and of its nested structs, as dotted paths.
func addKeys(keys map[string]reflect.Type, parent string, t reflect.Type) {
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		if !f.IsExported() || name == "-" {
			continue
		}
		if name == "" {
			name = strings.ToLower(f.Name)
		}
		keys[parent+name] = f.Type
		if f.Type.Kind() == reflect.Struct {
			addKeys(keys, parent+name+".", f.Type)
		}
	}
}

// configChecker compares a configuration with the keys of its provider.
type configChecker struct {
	kind     objstore.ObjProvider
	keys     map[string]reflect.Type // By dotted path.
	original []byte                  // The file before expansion.
}

// mapping checks the entries of m. parent is empty or ends in a dot.
func (c configChecker) mapping(parent string, m map[any]any) error {
	var errs []error
	for key, value := range m {
		name := fmt.Sprint(key)
		if t, known := c.keys[parent+name]; known && !strings.Contains(name, ".") {
			errs = append(errs, c.value(parent+name, t, value))
		} else if c.kind != objstore.FILESYSTEM || parent+name != "config.prefix" || value != nil && value != "" {
			// An empty config.prefix is exempt, because earlier releases put such a bucket where it was meant to be.
			errs = append(errs, c.unknownKey(parent, name, value))
		}
	}
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	slices.SortFunc(errs, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return errors.Join(errs...)
}

func (c configChecker) value(path string, t reflect.Type, value any) error {
	if m, ok := value.(map[any]any); ok && t.Kind() == reflect.Struct {
		return c.mapping(path+".", m)
	}
	text, err := yaml.Marshal(value)
	if err != nil || yaml.UnmarshalStrict(text, reflect.New(t).Interface()) != nil {
		want := "a valid " + strings.ToLower(t.Name())
		if t.Kind() == reflect.Struct || t.Kind() == reflect.Map {
			want = "a mapping"
		}
		return fmt.Errorf("the value of %s must be %s", path, want)
	}
	s, _ := value.(string)
	if syntax := c.unexpanded(path, s); syntax != "" {
		return fmt.Errorf("%s contains %s, which is not expanded; write $(NAME) for an environment variable, such as $(HOME), "+
			"and if that changes the location, move the existing objects first", path, syntax)
	}
	return nil
}

// unexpanded returns the kind of shell syntax in the value s, or "" if s is meant literally.
func (c configChecker) unexpanded(path, s string) string {
	password := slices.Contains(passwords, path)
	// Values from the environment and parts of a password are meant literally.
	literal := func(found string) bool { return !bytes.Contains(c.original, []byte(found)) || password && found != s }
	for _, found := range shellReference.FindAllString(s, -1) {
		if !literal(found) {
			return "${NAME}"
		}
	}
	// Names such as Azure's container $root are valid, so these need another sign of a variable.
	for _, found := range bareReference.FindAllStringSubmatch(s, -1) {
		name := found[1] + found[2]
		_, defined := os.LookupEnv(name)
		capitals := !password && name == strings.ToUpper(name)
		startsPath := (path == "config.directory" || path == "prefix") && strings.HasPrefix(s, found[0])
		if !literal(found[0]) && (defined || capitals || startsPath) {
			return strings.Replace(found[0], name, "NAME", 1)
		}
	}
	if path == "config.directory" && strings.HasPrefix(s, "~") {
		return "a leading ~"
	}
	return ""
}

// unknownKey returns an error that names the key and the place where it belongs.
func (c configChecker) unknownKey(parent, key string, value any) error {
	name := leadingName.FindString(key)
	var homes, siblings []string
	for _, path := range slices.Sorted(maps.Keys(c.keys)) {
		i := strings.LastIndex(path, ".") + 1
		if path[i:] == name {
			homes = append(homes, place(path[:i]))
		}
		if path[:i] == parent {
			siblings = append(siblings, path[i:])
		}
	}
	valid := fmt.Sprintf("type %s accepts these keys there: %s", c.kind, strings.Join(siblings, ", "))
	switch {
	case len(homes) > 0 && name != key:
		return fmt.Errorf("the key %q %s must be followed by a colon and a space", name, place(parent))
	case len(homes) > 0 && name == "prefix" && c.kind == objstore.FILESYSTEM:
		return fmt.Errorf(`the key "prefix" is %s, but belongs at the top level; earlier releases ignored it, `+
			"so remove it to keep using the existing objects, or move them into the subdirectory first", place(parent))
	case len(homes) > 0:
		return fmt.Errorf("the key %q is %s, but belongs %s", name, place(parent), strings.Join(homes, " or "))
	case value == nil: // In {braces}, the rest of a secret after a comma is such a key.
		return fmt.Errorf("unknown key without a value %s, not shown because it may be part of a secret; %s", place(parent), valid)
	}
	return fmt.Errorf("unknown key %q %s; %s", name, place(parent), valid)
}

func place(parent string) string {
	if parent == "" {
		return "at the top level"
	}
	return "under " + strings.TrimSuffix(parent, ".")
}
