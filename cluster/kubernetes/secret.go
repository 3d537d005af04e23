// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	corev1 "k8s.io/api/core/v1"
)

// Secret is a Kubernetes Secret in this pod's namespace.
type Secret struct {
	set  *Set
	name string
}

// Secret returns a handle for the named Secret.
func (s *Set) Secret(name string) *Secret { return &Secret{s, name} }

// maxConflicts limits the attempts to update a Secret that is being modified concurrently.
const maxConflicts = 10

// Entry returns the value of an entry in the Secret, first setting it to fresh if it does not
// exist. If several pods race, all of them get the winner's value. With an empty fresh, Entry
// only reads.
func (s *Secret) Entry(ctx context.Context, entry string, fresh []byte) ([]byte, error) {
	for range maxConflicts {
		var now corev1.Secret
		if _, err := s.set.call(ctx, http.MethodGet, "secrets/"+s.name, nil, &now); err != nil {
			return nil, fmt.Errorf("read the Secret %s: %w", s.name, err)
		}
		if b := now.Data[entry]; len(b) > 0 || len(fresh) == 0 {
			return b, nil
		}
		patch, err := json.Marshal(map[string]any{
			// Makes the patch conditional, so that it cannot overwrite another pod's value.
			"metadata": map[string]string{"resourceVersion": now.ResourceVersion},
			"data":     map[string][]byte{entry: fresh},
		})
		if err != nil {
			return nil, err
		}
		status, err := s.set.call(ctx, http.MethodPatch, "secrets/"+s.name, patch, nil)
		if err == nil {
			return fresh, nil
		}
		if status != http.StatusConflict {
			return nil, fmt.Errorf("write the Secret %s: %w", s.name, err)
		}
	}
	return nil, fmt.Errorf("too many conflicts while updating the Secret %s", s.name)
}
