// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

var shellBlock = regexp.MustCompile("(?ms)^( *)```sh\n(.*?)^ *```$")

// guide returns the shell code blocks and the full text of a section of a page in docs/.
func guide(t *testing.T, page, section string) (blocks []string, sectionText string) {
	t.Helper()
	text, err := os.ReadFile("../../../docs/" + page)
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
