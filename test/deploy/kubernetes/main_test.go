// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package kubernetes_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/deucaliondb/deucalion/test/framework"
)

const (
	repository = "registry.example.com/deucalion"
	// hub is the address at which pods reach the test.
	hub = "10.77.0.1"
	// patience limits each command and each wait.
	patience = 4 * time.Minute
)

// The path of the repository, and its version.
var root, version string

func TestMain(m *testing.M) {
	if err := importImages(); err != nil {
		log.Fatal(err)
	}
	os.Exit(m.Run())
}

func importImages() (err error) {
	// Without the script, kubectl and helm would change the developer's own cluster.
	if os.Getenv("DEUCALION_KUBERNETES") == "" {
		return errors.New(`run these tests with "make test-kubernetes"`)
	}
	if root, err = framework.Root(); err != nil {
		return err
	}
	text, err := os.ReadFile(filepath.Join(root, "VERSION"))
	if err != nil {
		return err
	}
	version = strings.TrimSpace(string(text))
	images := map[string]framework.Program{version: framework.Server, releasedTag: framework.Release(framework.LastRelease)}
	for tag, p := range images {
		bin, err := p.WithKubernetes().Build(context.Background())
		if err != nil {
			return err
		}
		out, err := exec.Command(filepath.Join(root, "test/tools/scripts/kubernetes.sh"), "--image", repository+":"+tag, bin).CombinedOutput()
		if err != nil {
			return fmt.Errorf("import the image %s: %w: %s", tag, err, out)
		}
	}
	return nil
}
