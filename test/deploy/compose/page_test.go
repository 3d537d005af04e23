// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package compose_test

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"sigs.k8s.io/yaml"
)

// codeBlocks returns the code blocks of a language in the section on tests of docs/how-to/compose.md,
// by heading.
func codeBlocks(t *testing.T, language string) map[string][]string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/how-to/compose.md")
	require.NoError(t, err)
	_, text, found := strings.Cut(string(page), "\n## A cluster for tests\n")
	require.True(t, found)
	block := regexp.MustCompile("(?ms)^ *```" + language + "\n(.*?)^ *```$")
	blocks := map[string][]string{}
	for section := range strings.SplitSeq(text, "\n### ") {
		heading, _, _ := strings.Cut(section, "\n")
		for _, match := range block.FindAllStringSubmatch(section, -1) {
			blocks[heading] = append(blocks[heading], match[1])
		}
	}
	return blocks
}

// workflowJob is the job of the page's example for GitHub Actions.
type workflowJob struct {
	Env   map[string]string
	Steps []struct{ If, Run string }
}

func readWorkflowJob(t *testing.T) workflowJob {
	t.Helper()
	var workflow struct{ Jobs map[string]workflowJob }
	require.NoError(t, yaml.Unmarshal([]byte(codeBlocks(t, "yaml")["GitHub Actions"][0]), &workflow))
	return workflow.Jobs["test"]
}

// script joins the commands of the steps that have the given condition.
func (j workflowJob) script(condition string) string {
	var commands []string
	for _, step := range j.Steps {
		if step.If == condition {
			commands = append(commands, step.Run)
		}
	}
	return strings.Join(commands, "\n")
}

// shell runs commands in one directory, and keeps the variables that they export.
type shell struct {
	dir string
	env []string
}

// newShell returns a shell in a new directory, whose subdirectory clone has the deployment files.
// They differ from the repository's only in the image of HAProxy and the path of the build context.
func newShell(t *testing.T, clone string, env ...string) *shell {
	t.Helper()
	// The developer's own settings could select their project.
	inherited := slices.DeleteFunc(os.Environ(), isComposeSetting)
	s := &shell{dir: t.TempDir(), env: slices.Concat(inherited, env, []string{"DEUCALION_TARGET=prebuilt"})}
	files := &project{dir: filepath.Join(s.dir, clone, "deploy/compose")}
	require.NoError(t, os.CopyFS(files.dir, os.DirFS(filepath.Join(current, "deploy/compose"))))
	image := regexp.MustCompile(`image: haproxy:.*`).FindString(files.read(t, "compose.yaml"))
	text := files.read(t, "compose.test.yaml")
	require.Contains(t, text, image+"\n", "both Compose files must have the same version of HAProxy")
	local := strings.NewReplacer(image, "image: "+runID+":haproxy", "context: ../..", "context: "+current)
	files.write(t, "compose.test.yaml", local.Replace(text))

	t.Cleanup(func() {
		ctx := context.WithoutCancel(t.Context())
		if t.Failed() {
			t.Log(s.try(ctx, "docker compose ps --all; docker compose logs --no-color --tail=40"))
		}
		if _, err := s.try(ctx, "docker compose down --volumes --timeout=0"); err != nil {
			t.Error(err)
		}
	})
	return s
}

func (s *shell) run(t *testing.T, script string) string {
	t.Helper()
	out, err := s.try(t.Context(), script)
	require.NoError(t, err)
	return out
}

func (s *shell) try(ctx context.Context, script string) (string, error) {
	out, err := output(ctx, s.dir, s.env, "bash", "-euo", "pipefail", "-c", script+"\nprintf '\\0'; env -0")
	if err != nil {
		return out, err
	}
	fields := strings.Split(strings.TrimSuffix(out, "\x00"), "\x00")
	s.env = fields[1:]
	return strings.TrimSpace(fields[0]), nil
}
