// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Command release builds the release artifacts: tarballs, SBOMs, Docker build contexts, deb and rpm
// packages, and the Helm chart. "make release" runs it. The output is reproducible: it depends on
// the commit, and not on the user, host or time of the build.
package main

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/semver"

	"github.com/deucaliondb/deucalion/deploy/release/licenses"
)

type release struct {
	version, revision string
	date              time.Time // Commit time, used as the timestamp of all files.
	root, out, work   string
	imageRepository   string            // If set, replaces the chart's default.
	compiled          map[string]target // By platform.
}

// path resolves name against the root of the source tree, unless name is absolute.
func (r *release) path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(r.root, name)
}

// target is a compiled binary and its platform.
type target struct {
	os, arch, path string
	inventory      licenses.Inventory
}

func main() {
	r := release{compiled: map[string]target{}}
	version := flag.String("version", "", "version to release, such as 1.2.3")
	flag.StringVar(&r.revision, "revision", "unknown", "commit that is released")
	epoch := flag.Int64("epoch", 0, "commit time, in seconds since the Unix epoch")
	flag.StringVar(&r.root, "root", "../..", "root of the source tree")
	flag.StringVar(&r.out, "out", "../../dist", "output directory; must hold nothing but earlier artifacts, which are deleted")
	flag.StringVar(&r.imageRepository, "image-repository", "", "repository of the published image, which becomes the chart's default")
	platforms := flag.String("platforms", "linux/amd64,linux/arm64,darwin/amd64,darwin/arm64", "comma-separated OS/architecture pairs to build for")
	kinds := flag.String("kinds", "archive,sbom,image,deb,rpm,chart", "comma-separated kinds of artifacts to build")
	flag.Parse()
	r.version, r.date = strings.TrimPrefix(*version, "v"), time.Unix(*epoch, 0).UTC()
	if err := r.run(strings.Split(*platforms, ","), strings.Split(*kinds, ",")); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func (r *release) run(platforms, kinds []string) error {
	if strings.Count(r.version, ".") < 2 || !semver.IsValid("v"+r.version) {
		return fmt.Errorf("invalid version %q: use a semantic version such as 1.2.3", r.version)
	}
	work, err := os.MkdirTemp("", "deucalion-release")
	if err != nil {
		return fmt.Errorf("create temporary directory: %w", err)
	}
	defer os.RemoveAll(work)
	r.work = work
	if err := prepareOutput(r.out); err != nil {
		return err
	}
	for _, platform := range platforms {
		t, err := r.compile(platform)
		if err != nil {
			return fmt.Errorf("compile for %s: %w", platform, err)
		}
		for _, kind := range kinds {
			if err := r.make(kind, t); err != nil {
				return fmt.Errorf("build %s for %s: %w", kind, platform, err)
			}
		}
	}
	if slices.Contains(kinds, "chart") {
		if err := r.chart(); err != nil {
			return fmt.Errorf("build Helm chart: %w", err)
		}
	}
	return r.checksums()
}

func (r *release) make(kind string, t target) error {
	switch {
	case kind == "archive":
		return r.archive(t)
	case kind == "sbom":
		return r.sbom(t)
	// The chart is built once for all platforms. The remaining kinds are Linux-only.
	case kind == "chart" || t.os != "linux":
		return nil
	case kind == "image":
		return r.image(t)
	case kind == "deb" || kind == "rpm":
		return r.pack(kind, t)
	}
	return fmt.Errorf("unknown kind %q", kind)
}

// compile builds the binary for a platform, unless it has already done so.
func (r *release) compile(platform string) (target, error) {
	if t, ok := r.compiled[platform]; ok {
		return t, nil
	}
	goos, arch, _ := strings.Cut(platform, "/")
	t := target{os: goos, arch: arch, path: filepath.Join(r.work, goos+"-"+arch, "deucalion")}
	const info = " -X github.com/prometheus/common/version."
	ldflags := "-s -w" + info + "Version=" + r.version + info + "Revision=" + r.revision + info + "Branch=HEAD" +
		info + "BuildUser=release" + info + "BuildDate=" + r.date.Format("20060102-15:04:05")
	cmd := exec.Command("go", "build", "-buildvcs=false", "-trimpath", "-tags", licenses.BuildTags, "-ldflags", ldflags, "-o", t.path, "./cmd/deucalion")
	cmd.Dir, cmd.Stdout, cmd.Stderr = r.root, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+goos, "GOARCH="+arch)
	if err := cmd.Run(); err != nil {
		return t, fmt.Errorf("go build: %w", err)
	}
	inventory, err := licenses.Collect(r.root, goos, arch)
	if err != nil {
		return t, fmt.Errorf("collect licenses: %w", err)
	}
	t.inventory = inventory
	r.compiled[platform] = t
	return t, nil
}

func (r *release) checksums() error {
	names, err := os.ReadDir(r.out)
	if err != nil {
		return fmt.Errorf("list artifacts: %w", err)
	}
	var sums strings.Builder
	for _, name := range names {
		data, err := os.ReadFile(filepath.Join(r.out, name.Name()))
		if err != nil {
			return fmt.Errorf("read artifact: %w", err)
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(data), name.Name())
	}
	return os.WriteFile(filepath.Join(r.out, "sha256sums.txt"), []byte(sums.String()), 0o644)
}
