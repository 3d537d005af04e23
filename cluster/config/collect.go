// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"errors"
	"fmt"
	"log/slog"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	common "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/file"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// FileSetting matches the settings that name a file. "files" belongs to http_headers.
var FileSetting = regexp.MustCompile(`^files$|_file$|(_file|_key|certificate)_path$`)

// kind says what a configuration uses a file for.
type kind int

const (
	ruleFile    kind = iota // A file of rule_files.
	jobsFile                // A file of scrape_config_files.
	targetsFile             // A file of file_sd_configs.
	opaqueFile              // A password, key or certificate.
	logFile                 // A file that the server writes.
)

// reference is a path or a pattern as a configuration file has it.
type reference struct {
	setting   string
	path      string
	kind      kind
	isPattern bool
}

func (r reference) isRelative() bool { return r.path != "" && !path.IsAbs(r.path) }

// collector gathers the files that a configuration names.
type collector struct {
	source source
	size   int

	files       Bundle
	opaque      map[string]bool // The files whose content must not be shown.
	hasSettings map[string]bool // The files other than rule files.
	targetDirs  []string        // The directories that file_sd_configs watch.
	patterns    []namedPattern
	warnings    []string
	// unresolved reports the first relative path that Prometheus would look up in its working
	// directory. Only Read returns it, because stored versions and backups with such a path must
	// still load.
	unresolved error
}

// namedPattern is a relative pattern, or a file name in a setting that takes patterns.
type namedPattern struct {
	owner   string // The file that has the pattern.
	setting string
	text    string // As owner has it.
	name    string // Relative to the configuration directory.
}

// collect parses the configuration with Prometheus's own types, so that a label or parameter with the
// name of a setting is not taken for a path.
//
// It returns the collector even with an error.
func collect(from source) (c *collector, err error) {
	c = &collector{source: from, files: Bundle{}, opaque: map[string]bool{}, hasSettings: map[string]bool{MainFile: true}}
	defer func() {
		if cause := recover(); cause != nil { // The parser panics on some input.
			err = fmt.Errorf("the configuration cannot be read: %v", cause)
		}
	}()
	return c, c.followMain()
}

// followMain adds the main file, and the files that it names.
func (c *collector) followMain() error {
	if err := c.add(MainFile); err != nil {
		return err
	}
	main, err := parseFile(MainFile, c.files[MainFile], parseMain)
	if err != nil {
		return err
	}
	ruleFiles, jobFiles := slices.Clone(main.RuleFiles), slices.Clone(main.ScrapeConfigFiles)
	if err := c.followAll(MainFile, main); err != nil {
		return err
	}
	for _, pattern := range ruleFiles {
		if _, err := c.follow(MainFile, reference{"rule_files", pattern, ruleFile, true}); err != nil {
			return err
		}
	}
	for _, pattern := range jobFiles {
		if err := c.followJobs(pattern, main.GlobalConfig); err != nil {
			return err
		}
	}
	return nil
}

func parseMain(text []byte) (*config.Config, error) {
	return prompatch.ConfigDefaults{LogLevel: "info"}.Load(string(text), slog.New(slog.DiscardHandler))
}

// followJobs adds the files of an element of scrape_config_files, and the files that they name.
func (c *collector) followJobs(pattern string, global config.GlobalConfig) error {
	names, err := c.follow(MainFile, reference{"scrape_config_files", pattern, jobsFile, true})
	if err != nil {
		return err
	}
	parseJobs := func(text []byte) (jobs config.ScrapeConfigs, err error) {
		err = yaml.UnmarshalStrict(text, &jobs)
		for i := 0; err == nil && i < len(jobs.ScrapeConfigs); i++ {
			err = jobs.ScrapeConfigs[i].Validate(global)
		}
		return jobs, err
	}
	for _, name := range names {
		jobs, err := parseFile(name, c.files[name], parseJobs)
		if err != nil {
			return err
		}
		for _, job := range jobs.ScrapeConfigs {
			if err := c.followAll(name, job); err != nil {
				return err
			}
		}
	}
	return nil
}

// followAll adds the files that the parsed content of the file owner names. It makes the
// paths in parsed absolute.
func (c *collector) followAll(owner string, parsed common.DirectorySetter) error {
	named := references(reflect.ValueOf(parsed), "")

	// SetDirectory misses some settings, and which ones depends on the version of Prometheus.
	parsed.SetDirectory("/")
	for _, r := range references(reflect.ValueOf(parsed), "") {
		if r.isRelative() && c.unresolved == nil {
			c.unresolved = fmt.Errorf("%s: %s needs an absolute path, because Prometheus does not look for %s in the configuration directory; "+
				"put the file on every node, and name it by its path there", place(owner, c.files[owner], r.path), r.setting, r.path)
		}
	}

	for _, r := range named {
		if _, err := c.follow(owner, r); err != nil {
			return err
		}
	}
	return nil
}

// follow adds the files of a reference in the file owner, and returns their names.
func (c *collector) follow(owner string, r reference) (names []string, err error) {
	if !r.isRelative() {
		return nil, nil // Each node reads its own file.
	}
	name := path.Join(path.Dir(owner), r.path)
	switch {
	case r.kind == logFile:
		err = fmt.Errorf("the log file %s needs an absolute path, because each push replaces the configuration directory", r.path)
	case !filepath.IsLocal(name):
		err = fmt.Errorf("%s leaves the configuration directory; move the file into it, or name a file on the nodes by its absolute path", r.path)
	case r.isPattern:
		names, err = c.source.glob(name)
		c.patterns = append(c.patterns, namedPattern{owner: owner, setting: r.setting, text: r.path, name: name})
	default:
		names = []string{name}
	}
	for _, match := range names {
		if err == nil {
			err = c.add(match)
		}
		c.opaque[match] = c.opaque[match] || r.kind == opaqueFile
		c.hasSettings[match] = c.hasSettings[match] || r.kind != ruleFile
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", place(owner, c.files[owner], r.path), err)
	}
	if len(names) == 0 {
		c.warnings = append(c.warnings, fmt.Sprintf("%s: no file matches %s", place(owner, c.files[owner], r.path), r.path))
	}
	if r.kind == targetsFile {
		c.targetDirs = append(c.targetDirs, path.Dir(name))
	}
	return names, nil
}

func (c *collector) add(name string) error {
	if _, added := c.files[name]; added {
		return nil
	}
	text, err := c.source.read(name)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	c.size += len(text)
	if c.size > MaxBytes || len(c.files) == MaxFiles {
		return errors.Join(fmt.Errorf("%s does not fit", name), errTooLarge)
	}
	c.files[name] = text
	return nil
}

// references lists the paths within v, the value of the setting key, apart from rule_files and
// scrape_config_files. It uses reflection because each service discovery has its own settings.
func references(v reflect.Value, key string) (found []reference) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return references(v.Elem(), key)
	case reflect.Slice, reflect.Map:
		for _, element := range v.Seq2() {
			found = append(found, references(element, key)...)
		}
	case reflect.Struct:
		if discovery, ok := v.Interface().(file.SDConfig); ok {
			for _, pattern := range discovery.Files {
				found = append(found, reference{"files", pattern, targetsFile, true})
			}
			return found
		}
		for field, value := range v.Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
			// aws_sd_configs copies its settings to an embedded struct, and uses only that copy.
			if field.Anonymous && name == "-" && !value.IsZero() {
				return references(value, key)
			}
			if field.IsExported() {
				found = append(found, references(value, name)...)
			}
		}
	case reflect.String:
		switch {
		case strings.HasSuffix(key, "_log_file"):
			return []reference{{setting: key, path: v.String(), kind: logFile}}
		case FileSetting.MatchString(key):
			return []reference{{setting: key, path: v.String(), kind: opaqueFile}}
		}
	}
	return found
}
