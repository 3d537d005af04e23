// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package configcheck

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"

	common "github.com/prometheus/common/config"
	promconfig "github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/file"
	"golang.org/x/sys/unix"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/internal/textfile"
)

// walk reports on the files that are named within v, the value of the setting key, and returns the
// errors of HTTP clients. It uses reflection because each service discovery has its own settings.
func (c Checker) walk(v reflect.Value, key string) (err error) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return c.walk(v.Elem(), key)
	case reflect.Slice, reflect.Map:
		for _, element := range v.Seq2() {
			err = errors.Join(err, c.walk(element, key))
		}
	case reflect.Struct:
		return c.walkStruct(v, key)
	case reflect.String:
		switch path := v.String(); {
		case path == "", c.skips(path):
		case strings.HasSuffix(key, "_log_file"):
			c.Report(key, path, checkWritable(path))
		case config.FileSetting.MatchString(key):
			content, unreadable := os.ReadFile(path)
			c.Report(key, path, unreadable)
			if textfile.HasByteOrderMark(content) {
				c.warn("The file starts with a byte order mark, which counts as part of its content; save it as UTF-8 without one", key, "file", path)
			}
		}
	}
	return err
}

func (c Checker) walkStruct(v reflect.Value, key string) (err error) {
	if v.Type() == reflect.TypeFor[file.SDConfig]() {
		return nil // Its "files" are patterns, which Checker.targets expands.
	}
	readable, inner := true, c
	inner.Report = func(kind, path string, err error) {
		readable = readable && err == nil
		c.Report(kind, path, err)
	}
	for field, value := range v.Fields() {
		if field.IsExported() {
			name, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
			err = errors.Join(err, inner.walk(value, name))
		}
	}
	switch section := v.Interface().(type) {
	case promconfig.ScrapeConfig:
		key = fmt.Sprintf("job %q", section.JobName)
	case common.TLSConfig:
		if readable && !c.skips(section.CAFile) {
			_, err = common.NewTLSConfig(&section)
		}
	case common.HTTPClientConfig:
		if readable && err == nil && !c.skips(section.TLSConfig.CAFile) {
			_, err = common.NewClientFromConfig(section, "deucalion_config_check")
		}
	}
	if err != nil && key != "" {
		return fmt.Errorf("%s: %w", key, err)
	}
	return err
}

// checkWritable returns an error if a log file could not be opened, without creating the file.
func checkWritable(path string) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		path = filepath.Dir(path)
	} else if err == nil && info.IsDir() {
		return fmt.Errorf("%s is a directory", path)
	}
	if err := unix.Access(path, unix.W_OK); err != nil {
		return fmt.Errorf("cannot write to %s: %w", path, err)
	}
	return nil
}
