// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package deploy_test

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/deucaliondb/deucalion/test/netns"
)

var shellBlock = regexp.MustCompile("(?ms)^( *)```sh\n(.*?)^ *```$")

// guide returns the shell code blocks and the full text of a section of a page in docs/.
func guide(t *testing.T, page, section string) (blocks []string, sectionText string) {
	t.Helper()
	text, err := os.ReadFile("../../docs/" + page)
	require.NoError(t, err)
	_, rest, found := strings.Cut(string(text), "\n"+section+"\n")
	require.True(t, found, section)
	if end := regexp.MustCompile(`(?m)^##+ `).FindStringIndex(rest); end != nil {
		rest = rest[:end[0]]
	}
	for _, m := range shellBlock.FindAllStringSubmatch(rest, -1) {
		indent := regexp.MustCompile("(?m)^" + m[1]) // blocks in a list are indented
		blocks = append(blocks, indent.ReplaceAllString(m[2], ""))
	}
	return blocks, rest
}

// splitChecks separates the curl commands in a block, which only check the result, from the setup
// commands.
func splitChecks(block string) (setup string, checks []string) {
	var lines []string
	for line := range strings.Lines(block) {
		if strings.HasPrefix(line, "curl ") {
			checks = append(checks, line)
		} else {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, ""), checks
}

// TestOverlay checks that the documented Kustomize overlay matches the manifests and replaces their
// image.
func TestOverlay(t *testing.T) {
	_, text := guide(t, "how-to/kubernetes.md", "## Kustomize")
	m := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(text)
	require.NotNil(t, m)
	var overlay struct {
		metav1.TypeMeta `json:",inline"`

		Namespace string                                   `json:"namespace"`
		Resources []string                                 `json:"resources"`
		Images    []struct{ Name, NewName, NewTag string } `json:"images"`
	}
	require.NoError(t, yaml.UnmarshalStrict([]byte(m[1]), &overlay))
	require.Equal(t, "Kustomization", overlay.Kind)
	require.Equal(t, []string{"path/to/deploy/kubernetes"}, overlay.Resources)
	pod := named[*appsv1.StatefulSet](t, manifests(t), "").Spec.Template.Spec
	name, _, _ := strings.Cut(pod.Containers[0].Image, ":")
	require.Equal(t, name, overlay.Images[0].Name)
	require.Contains(t, text, "kubectl create namespace "+overlay.Namespace+"\n", "the guide must create the namespace")
	require.Contains(t, text, "--namespace "+overlay.Namespace+" rollout status statefulset/"+named[*appsv1.StatefulSet](t, manifests(t), "").Name)
}

// TestThreeMachines runs the documented commands for installing three nodes and a load balancer,
// each on a separate simulated machine.
func TestThreeMachines(t *testing.T) {
	if err := netns.Check(); err != nil {
		t.Skip(err)
	}
	if _, err := exec.LookPath("haproxy"); err != nil {
		t.Skip("haproxy is not installed; test/scripts/debian-haproxy.sh installs it")
	}
	net, err := netns.New(91, 4)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, net.Close()) })
	var hosts strings.Builder
	var all []*machine
	for i, h := range net.Hosts {
		fmt.Fprintf(&hosts, "%s node%d\n", h.Addr, i+1)
		all = append(all, startMachine(t, h))
	}
	nodes, balancer := all[:3], all[3]

	blocks, text := guide(t, "how-to/high-availability.md", "## Install the binary")
	require.Len(t, blocks, 2)
	start, checks := splitChecks(blocks[1])
	require.Len(t, checks, 1)
	for i, m := range all {
		m.must(t, "cat >>/etc/hosts <<END\n"+hosts.String()+"END\n")
		if m == balancer {
			continue
		}
		m.must(t, "echo 'scrape_configs: [{job_name: nodes, scrape_interval: 1s, static_configs: [{targets: [node1:9090, node2:9090, node3:9090]}]}]' >prometheus.yml")
		m.must(t, "echo dGhlIHNlY3JldCBvZiBhbGwgdGVzdCBjbHVzdGVycy4= >cluster.key")
		m.must(t, blocks[0])
		m.must(t, fmt.Sprintf("sed -i 's/--node.id=node1 /--node.id=node%d /' /etc/default/deucalion", i+1))
		m.must(t, start)
	}
	for _, m := range nodes {
		m.awaitOutput(t, checks[0], "is Ready")
		require.Equal(t, "deucalion\n", m.must(t, `ps -o user= -p "$(cat /run/deucalion.unit)"`))
	}

	blocks, _ = guide(t, "how-to/high-availability.md", "## Load balancer")
	require.Len(t, blocks, 1)
	install, inspect := splitChecks(blocks[0])
	balancer.must(t, install)
	for _, h := range net.Hosts[:3] {
		balancer.awaitOutput(t, inspect[0], h.Addr+":9190")
	}
	query := "curl -s 'localhost:9090/api/v1/query?query=sum(up)'"
	balancer.awaitOutput(t, query, `"3"`)

	for _, command := range []string{"systemctl reload deucalion", "systemctl restart deucalion"} {
		require.Contains(t, text, "`"+command+"`")
		for _, m := range nodes {
			m.must(t, command)
			require.Contains(t, balancer.must(t, query), `"status":"success"`)
			m.awaitOutput(t, checks[0], "is Ready")
		}
	}
	balancer.awaitOutput(t, query, `"3"`)
}
