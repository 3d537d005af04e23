// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/deucaliondb/deucalion/deploy/release/licenses"
)

// entry is a file, directory or symbolic link in an archive. The name of a directory ends with a
// slash.
type entry struct {
	name string
	mode int64
	from string // If set, the contents are read from this file.
	data []byte
	link string // Target of a symbolic link.
}

// licenseEntries returns the license files for inventory, with folder before their names.
func (r *release) licenseEntries(folder string, inventory licenses.Inventory) ([]entry, error) {
	documents, err := inventory.Documents(r.root)
	var entries []entry
	for _, document := range documents {
		entries = append(entries, entry{name: folder + document.Name, mode: 0o644, data: []byte(document.Text)})
	}
	return entries, err
}

// archive writes the release tarball for t. It has the same kinds of files as a Prometheus tarball,
// plus a script that starts three nodes on one machine.
func (r *release) archive(t target) error {
	name := fmt.Sprintf("deucalion-%s.%s-%s", r.version, t.os, t.arch)
	legal, err := r.licenseEntries(name+"/", t.inventory)
	if err != nil {
		return err
	}
	return r.tarball(name+".tar.gz", append([]entry{
		{name: name + "/deucalion", mode: 0o755, from: t.path},
		{name: name + "/cluster.sh", mode: 0o755, from: "deploy/cluster.sh"},
		{name: name + "/prometheus/alerts.yml", mode: 0o644, from: "deploy/prometheus/alerts.yml"},
		{name: name + "/prometheus/deucalion-alerts.yml", mode: 0o644, from: "deploy/prometheus/deucalion-alerts.yml"},
		{name: name + "/prometheus/deucalion-optional-alerts.yml", mode: 0o644, from: "deploy/prometheus/deucalion-optional-alerts.yml"},
		{name: name + "/alertmanager/inhibit-rules.yml", mode: 0o644, from: "deploy/alertmanager/inhibit-rules.yml"},
		{name: name + "/prometheus/dead-mans-switch.yml", mode: 0o644, from: "deploy/prometheus/dead-mans-switch.yml"},
		{name: name + "/prometheus.yml", mode: 0o644, from: "deploy/release/prometheus.yml"},
	}, legal...))
}

// image writes a build context for "docker build". It holds the files that "make image-root"
// creates, and the Dockerfile up to the end of the stage that copies them.
func (r *release) image(t target) error {
	dockerfile, err := os.ReadFile(r.path("deploy/docker/Dockerfile"))
	if err != nil {
		return err
	}
	stages, _, found := strings.Cut(string(dockerfile), "\nFROM node:")
	if !found {
		return errors.New("the Dockerfile has no web UI stage (FROM node:) after the prebuilt stage")
	}
	stages = strings.NewReplacer("VERSION=unknown", "VERSION="+r.version, "REVISION=unknown", "REVISION="+r.revision,
		"CREATED=1970-01-01T00:00:00Z", "CREATED="+r.date.Format("2006-01-02T15:04:05Z")).Replace(stages)
	legal, err := r.licenseEntries("bin/image/root/licenses/", t.inventory.WithCABundle())
	if err != nil {
		return err
	}
	return r.tarball(fmt.Sprintf("deucalion-%s.image-context-%s.tar.gz", r.version, t.arch), append([]entry{
		{name: "Dockerfile", mode: 0o644, data: []byte("# docker build --tag deucalion:" + r.version + " - <this archive\n" + stages)},
		{name: "bin/image/owned/data/", mode: 0o755},
		{name: "bin/image/root/bin/deucalion", mode: 0o755, from: t.path},
		{name: "bin/image/root/bin/prometheus", mode: 0o777, link: "deucalion"},
		{name: "bin/image/root/etc/prometheus/prometheus.yml", mode: 0o644, from: "deploy/docker/prometheus.yml"},
		{name: "bin/image/root/etc/ssl/certs/ca-certificates.crt", mode: 0o644, from: "/etc/ssl/certs/ca-certificates.crt"},
	}, legal...))
}

// chart writes the same archive as "helm package --version --app-version", plus LICENSE and NOTICE.
// The chart contains no third-party code.
func (r *release) chart() error {
	version := regexp.MustCompile(`(?m)^(version|appVersion): .*$`)
	var entries []entry
	folder := os.DirFS(r.path("deploy/helm"))
	err := fs.WalkDir(folder, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := fs.ReadFile(folder, name)
		if err != nil {
			return err
		}
		switch name {
		case "Chart.yaml":
			data = version.ReplaceAll(data, []byte("$1: "+r.version))
		case "values.yaml":
			data, err = r.setImageRepository(data)
		}
		entries = append(entries, entry{name: "deucalion/" + name, mode: 0o644, data: data})
		return err
	})
	if err != nil {
		return err
	}
	for _, name := range []string{"LICENSE", "NOTICE"} {
		entries = append(entries, entry{name: "deucalion/" + name, mode: 0o644, from: name})
	}
	return r.tarball("deucalion-"+r.version+".tgz", entries)
}

// setImageRepository makes the chart's values name the published image, if there is one. The
// default of the source tree names a local image, which Kubernetes would look for on Docker Hub.
func (r *release) setImageRepository(values []byte) ([]byte, error) {
	if r.imageRepository == "" {
		return values, nil
	}
	local := []byte("\n  repository: deucalion\n")
	if bytes.Count(values, local) != 1 {
		return nil, errors.New(`values.yaml must have exactly one line "repository: deucalion"`)
	}
	return bytes.Replace(values, local, []byte("\n  repository: "+r.imageRepository+"\n"), 1), nil
}

// tarball writes entries to a gzipped tar file in order, each preceded by its parent directories.
// All entries are owned by root and have the commit time as their modification time.
func (r *release) tarball(name string, entries []entry) error {
	var out bytes.Buffer
	gz := gzip.NewWriter(&out)
	tw := tar.NewWriter(gz)
	seen := map[string]bool{}
	add := func(e entry) error {
		if e.from != "" {
			data, err := os.ReadFile(r.path(e.from))
			if err != nil {
				return err
			}
			e.data = data
		}
		h := &tar.Header{Name: e.name, Mode: e.mode, Size: int64(len(e.data)), ModTime: r.date, Linkname: e.link, Format: tar.FormatUSTAR}
		if e.link != "" { // Otherwise, tar infers the type from the trailing slash.
			h.Typeflag = tar.TypeSymlink
		}
		if err := tw.WriteHeader(h); err != nil {
			return err
		}
		_, err := tw.Write(e.data)
		return err
	}
	for _, e := range entries {
		for i, c := range e.name[:len(e.name)-1] {
			if folder := e.name[:i+1]; c == '/' && !seen[folder] {
				seen[folder] = true
				if err := add(entry{name: folder, mode: 0o755}); err != nil {
					return fmt.Errorf("write %s to %s: %w", folder, name, err)
				}
			}
		}
		if err := add(e); err != nil {
			return fmt.Errorf("write %s to %s: %w", e.name, name, err)
		}
	}
	if err := errors.Join(tw.Close(), gz.Close()); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return os.WriteFile(filepath.Join(r.out, name), out.Bytes(), 0o644)
}
