// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && linux

package artifacts_test

import (
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestPublish runs "make publish" with the real docker, helm and gh, and uses what it published.
func TestPublish(t *testing.T) {
	requirePrivateEngine(t)
	dist, version := artifacts(t)
	registry := os.Getenv("DEUCALION_REGISTRY")
	host, _, _ := strings.Cut(registry, "/")
	g := startServers(t, host)
	image := registry + "/deucalion:" + version
	publish := []string{"make", "publish", "DIST=" + dist, "REGISTRY=" + registry}
	refuses := func(reason string, overrides ...string) {
		t.Helper()
		out, err := try(t, root, append(publish, overrides...)...)
		require.Error(t, err, out)
		require.Contains(t, out, reason)
	}

	refuses("set REGISTRY", "REGISTRY=")
	refuses(`run "make release"`, "VERSION=0.0.2")
	refuses("the chart does not use the image", "REGISTRY="+host+"/other")
	refuses("do not match sha256sums.txt", "DIST="+withFile(t, dist, "unlisted"))
	refuses("do not match sha256sums.txt", "DIST="+withFile(t, dist, "deucalion-"+version+".tgz"))
	g.setDown(true)
	refuses("503")
	g.setDown(false)
	require.Empty(t, run(t, root, "docker", "images", "--quiet"))

	// A failure after the image was pushed leaves no release, and the next attempt succeeds.
	failingHelm := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(failingHelm, "helm"), []byte("#!/bin/sh\necho no helm\nexit 1\n"), 0o755))
	refuses("no helm", "PATH="+failingHelm+":"+os.Getenv("PATH"))
	run(t, root, publish...)
	refuses("the release v" + version + " exists")

	notes := requireRelease(t, g, dist, version)
	rendered := run(t, t.TempDir(), "helm", "template", "oci://"+registry+"/charts/deucalion", "--version", version)
	require.Regexp(t, `image: "?`+regexp.QuoteMeta(image)+`"?\n`, rendered)

	require.Contains(t, run(t, root, "docker", "manifest", "inspect", image), `"architecture": "`+runtime.GOARCH+`"`)
	run(t, root, "docker", "image", "rm", image+"-"+runtime.GOARCH)
	pulled := run(t, root, "docker", "pull", image)
	require.Contains(t, notes, "`"+image+"@"+regexp.MustCompile(`sha256:\w{64}`).FindString(pulled)+"`")
	requireCluster(t, version, startContainers(t, image))
}

// withFile returns a directory with the files of dist, in which name is a new, empty file.
func withFile(t *testing.T, dist, name string) string {
	t.Helper()
	dir := t.TempDir()
	run(t, dist, "cp", "-R", "--symbolic-link", dist+"/.", dir)
	require.NoError(t, os.RemoveAll(filepath.Join(dir, name)))
	require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o644))
	return dir
}

// requireRelease checks that the release is public, and has the files that its checksums name. It
// returns the release notes.
func requireRelease(t *testing.T, g *github, dist, version string) string {
	t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	require.Len(t, g.releases, 1)
	created := g.releases[0]
	require.Equal(t, "v"+version, created.Tag)
	require.False(t, created.Draft)
	require.Equal(t, strings.Contains(version, "-"), created.Prerelease)

	sums := run(t, dist, "cat", "sha256sums.txt") + "\n" + run(t, dist, "sha256sum", "sha256sums.txt")
	want := map[string]string{}
	for line := range strings.SplitSeq(sums, "\n") {
		sum, name, _ := strings.Cut(line, "  ")
		want[name] = sum
	}
	require.Equal(t, want, g.assets)
	return created.Body
}

// startContainers starts three nodes with the image's own configuration, and returns their ports.
func startContainers(t *testing.T, image string) []string {
	t.Helper()
	// That configuration scrapes port 9090, which is free in the engine's network namespace.
	ports := append([]string{"9090"}, takePorts(t, 5)...)
	httpPorts, clusterPorts := ports[:3], ports[3:]
	for i, port := range httpPorts {
		name := "node-" + port
		command := []string{
			"docker", "run", "--detach", "--name=" + name, "--network=host", "--read-only", image,
			"--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/data", "--node.id=" + name,
			"--web.listen-address=127.0.0.1:" + port, "--cluster.listen-address=127.0.0.1:" + clusterPorts[i],
			"--cluster.bootstrap-expect=3", "--cluster.insecure", "--web.enable-remote-write-receiver",
		}
		for _, peer := range clusterPorts {
			command = append(command, "--cluster.peer=127.0.0.1:"+peer)
		}
		run(t, root, command...)
		t.Cleanup(func() {
			if t.Failed() {
				t.Log(run(t, root, "docker", "logs", "--tail=40", name))
			}
			run(t, root, "docker", "rm", "--force", "--volumes", name)
		})
	}
	return httpPorts
}
