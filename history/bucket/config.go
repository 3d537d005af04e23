// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/thanos-io/objstore"
	"github.com/thanos-io/objstore/providers/azure"
	"github.com/thanos-io/objstore/providers/gcs"
	"github.com/thanos-io/objstore/providers/s3"

	"github.com/deucaliondb/deucalion/history/bucket/provider"
	"github.com/deucaliondb/deucalion/internal/textfile"
)

// configFile is the top level of the configuration.
type configFile struct {
	Type   string         `yaml:"type"`
	Config map[string]any `yaml:"config"`
	Prefix string         `yaml:"prefix"`
}

// sectionDecoders holds the strict decoder of the "config" section for each provider.
var sectionDecoders = map[objstore.ObjProvider]func(text []byte) (any, error){
	objstore.S3:         decodeSection[s3.Config],
	objstore.GCS:        decodeSection[gcs.Config],
	objstore.AZURE:      decodeSection[azure.Config],
	objstore.FILESYSTEM: decodeSection[filesystemSection],
}

// filesystemSection allows an empty prefix, which does not affect the location of the objects.
type filesystemSection struct {
	provider.FilesystemConfig `yaml:",inline"`
	Prefix                    string `yaml:"prefix"`
}

// decodeSection decodes the whole file, so that errors have its line numbers.
func decodeSection[T any](text []byte) (any, error) {
	file, err := textfile.DecodeYAML[struct {
		Type, Prefix string
		Config       T
	}](text)
	if err != nil {
		return nil, err
	}
	return file.Config, nil
}

const supportedTypes = "use S3, GCS, AZURE or FILESYSTEM"

var (
	reference      = regexp.MustCompile(`\$\(([a-zA-Z_0-9]+)\)`)
	shellReference = regexp.MustCompile(`\$\{[a-zA-Z_][a-zA-Z_0-9]*(:?[-=?+][^}]*)?\}`)
	// bareReference matches $NAME, and the variables of PowerShell and cmd.exe.
	bareReference = regexp.MustCompile(`\$(?:env:)?([a-zA-Z_]\w*)|%([a-zA-Z_]\w{2,})%`)
	// leadingName matches the start of a value, to which a typo can append the following secret.
	leadingName = regexp.MustCompile(`^[\w.-]{0,40}`)
)

// passwords are the keys whose values may contain any characters.
var passwords = []string{"config.access_key", "config.secret_key", "config.session_token", "config.client_secret"}

// parseConfig parses and checks a configuration, and returns it with Type in upper case.
func parseConfig(file []byte) (configFile, error) { return textfile.ParseYAML(file, parseConfigText) }

func parseConfigText(original []byte) (configFile, error) {
	text, err := expand(original)
	if err != nil {
		return configFile{}, err
	}
	c, err := textfile.DecodeYAML[configFile](text)
	switch {
	case errors.Is(err, textfile.ErrDocuments):
		return configFile{}, fmt.Errorf("%w; if the bucket is in use, keep only the first document, which says where its objects are", err)
	case err != nil:
		return configFile{}, err
	case c == nil || c.Type == "":
		return configFile{}, errors.New(`the key "type" is missing at the top level; ` + supportedTypes)
	}
	kind := strings.ToUpper(c.Type)
	decode, supported := sectionDecoders[objstore.ObjProvider(kind)]
	if !supported {
		return configFile{}, fmt.Errorf("unsupported object storage type %q; %s", leadingName.FindString(c.Type), supportedTypes)
	}
	c.Type = kind
	section, err := decode(text)
	if err != nil {
		return configFile{}, err
	}
	if filesystem, ok := section.(filesystemSection); ok && filesystem.Prefix != "" {
		return configFile{}, errors.New("config.prefix has no effect, because prefix belongs at the top level; " +
			"remove it to keep using the existing objects, or move them into the subdirectory first")
	}
	return *c, errors.Join(
		checkExpanded(original, "prefix", reflect.ValueOf(c.Prefix)),
		checkExpanded(original, "config", reflect.ValueOf(section)))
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

// checkExpanded rejects the strings within v, the value at the dotted path, that have shell syntax.
// Taken literally, they would silently select another location. original is the unexpanded file.
func checkExpanded(original []byte, path string, v reflect.Value) (err error) {
	switch v.Kind() {
	case reflect.Struct:
		for field, value := range v.Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
			fieldPath := strings.TrimSuffix(path+"."+name, ".") // An inline field has no name.
			err = errors.Join(err, checkExpanded(original, fieldPath, value))
		}
	case reflect.String:
		syntax := unexpanded(original, path, v.String())
		if syntax != "" {
			return fmt.Errorf("%s contains %s, which is not expanded; write $(NAME) for an environment variable, such as $(HOME), "+
				"and if that changes the location, move the existing objects first", path, syntax)
		}
	}
	return err
}

// unexpanded returns the kind of shell syntax in the value s, or "" if s is meant literally.
func unexpanded(original []byte, path, s string) string {
	password := slices.Contains(passwords, path)
	// Values from the environment and parts of a password are meant literally.
	literal := func(found string) bool { return !bytes.Contains(original, []byte(found)) || password && found != s }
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
