// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb" // Registers the deb format.
	"github.com/goreleaser/nfpm/v2/files"
	_ "github.com/goreleaser/nfpm/v2/rpm" // Registers the rpm format.
)

// pack builds a deb or rpm package. nfpm writes the version 1.2.3-dev as 1.2.3~dev, which both
// formats sort before 1.2.3.
func (r *release) pack(format string, t target) error {
	units, err := r.units()
	if err != nil {
		return err
	}
	file := func(source, destination, kind string, mode fs.FileMode) *files.Content {
		return &files.Content{
			Source: r.path(source), Destination: destination, Type: kind,
			FileInfo: &files.ContentFileInfo{Mode: mode, MTime: r.date},
		}
	}
	info := nfpm.WithDefaults(&nfpm.Info{
		Name: "deucalion", Version: r.version, Arch: t.arch, MTime: r.date, Section: "net", Priority: "optional", License: "Apache-2.0",
		Maintainer: "The Deucalion Authors", Homepage: "https://github.com/deucaliondb/deucalion",
		Description: "One logical Prometheus server made of three nodes\nRaft replicates every sample into a Prometheus TSDB on each node.",
		Overridables: nfpm.Overridables{
			Contents: files.Contents{
				file(t.path, "/usr/bin/deucalion", files.TypeFile, 0o755),
				file("deploy/systemd/deucalion.args", "/usr/share/deucalion/deucalion.args", files.TypeFile, 0o644),
				file("deploy/release/needrestart.conf", "/etc/needrestart/conf.d/deucalion.conf", files.TypeConfigNoReplace, 0o644),
				file("deploy/release/prometheus.yml", "/etc/deucalion/prometheus.yml", files.TypeConfigNoReplace, 0o644),
				file("deploy/prometheus/alerts.yml", "/usr/share/deucalion/alerts.yml", files.TypeFile, 0o644),
				file("deploy/prometheus/deucalion-alerts.yml", "/usr/share/deucalion/deucalion-alerts.yml", files.TypeFile, 0o644),
				file("deploy/prometheus/deucalion-optional-alerts.yml", "/usr/share/deucalion/deucalion-optional-alerts.yml", files.TypeFile, 0o644),
				file("deploy/alertmanager/inhibit-rules.yml", "/usr/share/deucalion/inhibit-rules.yml", files.TypeFile, 0o644),
				file("deploy/prometheus/dead-mans-switch.yml", "/usr/share/deucalion/dead-mans-switch.yml", files.TypeFile, 0o644),
			},
			Scripts: nfpm.Scripts{
				PostInstall: r.path("deploy/release/postinstall.sh"),
				PreRemove:   r.path("deploy/release/preremove.sh"),
				PostRemove:  r.path("deploy/release/postremove.sh"),
			},
			Depends: map[string][]string{"deb": {"passwd"}, "rpm": {"/usr/sbin/useradd"}}[format],
			RPM:     nfpm.RPM{BuildHost: "release", Summary: "One logical Prometheus server made of three nodes"},
		},
	})
	generated, err := r.generatedContents(format, t)
	if err != nil {
		return err
	}
	info.Contents = slices.Concat(info.Contents, units, generated)
	if format == "rpm" {
		// Releases up to 0.6.0 have the flags in this file. rpm would rename it if it left the package.
		// dpkg keeps such a file, and would ask about a new version of it.
		defaults := file("deploy/release/deucalion.default", "/etc/default/deucalion", files.TypeConfigNoReplace, 0o644)
		info.Contents = append(info.Contents, defaults)
	}
	packager, err := nfpm.Get(format)
	if err != nil {
		return err
	}
	// GitHub replaces the tilde in the name of an uploaded file, so the checksums would not match.
	name := strings.ReplaceAll(packager.ConventionalFileName(info), "~", "-")
	var out bytes.Buffer
	if err := packager.Package(info, &out); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return os.WriteFile(filepath.Join(r.out, name), out.Bytes(), 0o644)
}

// units returns the systemd units of a package.
func (r *release) units() (contents files.Contents, _ error) {
	for _, name := range []string{"deucalion.service", "deucalion-backup.service", "deucalion-backup.timer"} {
		unit, err := os.ReadFile(r.path("deploy/systemd/" + name))
		if err != nil {
			return nil, err
		}
		// /usr/local is reserved for software that is not installed from a package.
		unit = bytes.ReplaceAll(unit, []byte("/usr/local/bin/"), []byte("/usr/bin/"))
		packaged := filepath.Join(r.work, name)
		if err := os.WriteFile(packaged, unit, 0o644); err != nil {
			return nil, err
		}
		contents = append(contents, &files.Content{
			Source: packaged, Destination: "/usr/lib/systemd/system/" + name, Type: files.TypeFile,
			FileInfo: &files.ContentFileInfo{Mode: 0o644, MTime: r.date},
		})
	}
	return contents, nil
}

// generatedContents returns the license files, manual page and shell completions of a package.
func (r *release) generatedContents(format string, t target) (files.Contents, error) {
	texts, err := r.helpFiles(format)
	if err != nil {
		return nil, err
	}
	documents, err := t.inventory.Documents(r.root)
	if err != nil {
		return nil, err
	}
	folder := map[string]string{"deb": "/usr/share/doc/deucalion", "rpm": "/usr/share/licenses/deucalion"}[format]
	var all []byte
	for _, document := range documents {
		texts[folder+"/"+document.Name] = []byte(document.Text)
		all = append(all, document.Text+"\n"...)
	}
	if format == "deb" {
		// Minimal Debian systems install no other file from /usr/share/doc, so this one has all texts.
		texts[folder+"/copyright"] = all
	}
	// Without this entry, rpm would leave the directory behind when it removes the package.
	contents := files.Contents{{
		Destination: folder, Type: files.TypeDir, FileInfo: &files.ContentFileInfo{Mode: 0o755, MTime: r.date},
	}}
	for _, destination := range slices.Sorted(maps.Keys(texts)) {
		source := filepath.Join(r.work, filepath.Base(destination)+".packaged")
		if err := os.WriteFile(source, texts[destination], 0o644); err != nil {
			return nil, err
		}
		contents = append(contents, &files.Content{
			Source: source, Destination: destination, Type: files.TypeFile,
			FileInfo: &files.ContentFileInfo{Mode: 0o644, MTime: r.date},
		})
	}
	return contents, nil
}
