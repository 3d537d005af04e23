// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/config/bundle"
)

// restoreConfig pushes the configuration of b, if the target cluster follows pushes and has none. It
// must run before the samples are imported, because the configuration can set the retention and the
// external labels.
func (t *restoreTarget) restoreConfig(ctx context.Context, b *Backup, confirm func([]string) bool) error {
	status, err := get[clusterStatus](ctx, t.node, "api/v1/cluster", nil)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(status.Nodes, func(n nodeStatus) bool { return n.PushedConfig != nil }) {
		t.report.plan.Config = "not restored, because the target cluster runs without --config.source=cluster"
		return nil
	}
	versions, err := get[[]bundle.Version](ctx, t.node, "api/v1/admin/config/history", nil)
	if err != nil {
		return err
	}
	if len(*versions) > 0 && (*versions)[0].Origin != b.Config.Origin {
		t.report.plan.Config = fmt.Sprintf("not restored, because the target cluster has its own %s", (*versions)[0])
		return nil
	}
	if err := t.pushConfig(ctx, *b.Config, *versions, confirm); err != nil {
		return fmt.Errorf("restore the pushed configuration (--skip-config leaves it out): %w", err)
	}
	return t.readState(ctx)
}

// pushConfig pushes stored to a cluster whose history is empty, or ends with a copy of stored.
//
// Unconfirmed receivers are left out, but the rest is pushed, because the restore of the samples
// depends on its retention and external labels.
func (t *restoreTarget) pushConfig(ctx context.Context, stored bundle.Stored, history []bundle.Version, confirm func([]string) bool) error {
	files, err := stored.Files()
	if err != nil {
		return err
	}
	// With this ID, the directory that pushed the files to the lost cluster is not taken for a stale one.
	request := bundle.Request{ID: stored.Origin, Files: files}
	if len(history) > 0 {
		// An earlier push or restore has used that ID. After a rollback, it would count as a conflict.
		request.ID, request.Base = rand.Text(), history[0].Number
	}
	receivers, err := t.newReceivers(ctx, request, len(history) > 0)
	if err != nil {
		return err
	}
	omitted, effect := "", "scrapes its targets and sends its alerts"
	isDeclined := len(receivers) > 0 && confirm != nil && !confirm(receivers)
	if isDeclined {
		omitted, effect = " without its Alertmanagers and remote_write endpoints", "scrapes its targets"
		request.Files, err = files.WithoutReceivers()
		if err != nil {
			return err
		}
	}
	result, err := postConfig[bundle.Result](ctx, t.node, "push", request)
	if err != nil {
		return err
	}
	t.report.plan.Config = fmt.Sprintf("restored as version %d%s; the target cluster now %s", result.Version.Number, omitted, effect)
	if result.Version.Number == request.Base {
		t.report.plan.Config = fmt.Sprintf("unchanged, because the target cluster has it as version %d%s", request.Base, omitted)
	}
	return result.Err()
}

// newReceivers returns the Alertmanagers and remote_write endpoints that the request would add to the
// target cluster.
func (t *restoreTarget) newReceivers(ctx context.Context, request bundle.Request, hasConfig bool) ([]string, error) {
	receivers, err := request.Files.Receivers()
	if err != nil || len(receivers) == 0 || !hasConfig {
		return receivers, err
	}
	comparison, err := postConfig[bundle.Comparison](ctx, t.node, "preview", request)
	if err != nil || len(comparison.Files) == 0 {
		return nil, err
	}
	return receivers, nil
}

func postConfig[T any](ctx context.Context, n *node, call string, request bundle.Request) (result *T, _ error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	err = n.Do(ctx, func() (err error) {
		result, err = client.Post[T](ctx, n.url, "api/v1/admin/config/"+call, "application/json", body)
		return err
	})
	return result, err
}
