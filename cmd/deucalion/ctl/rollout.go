// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/history/client"
)

const (
	agreementPollInterval = 250 * time.Millisecond
	// statusTimeout limits one request. It exceeds the time that a node waits for its peers, so that
	// the last response can name a peer that hangs.
	statusTimeout = 10 * time.Second
)

// awaitAgreement calls get until all nodes agree on their configuration and are voters, or until the
// timeout has passed. It also returns the last status along with an error, unless the last request
// failed. Requests are retried because the node may be restarting as part of the rollout. It prints
// the reason for the wait whenever that changes, because some reasons need the operator to act.
func awaitAgreement(ctx context.Context, timeout time.Duration, stderr io.Writer, get func(context.Context) (*api.ClusterStatus, error)) (*api.ClusterStatus, error) {
	if timeout < 0 {
		return nil, fmt.Errorf("--timeout must not be negative, got %s", timeout)
	}
	var printed string
	for deadline := time.Now().Add(timeout); ; {
		requestCtx, cancel := context.WithTimeout(ctx, statusTimeout)
		status, err := get(requestCtx)
		cancel()
		var response *client.StatusError
		isRefused := errors.As(err, &response) && response.Code < http.StatusInternalServerError
		if isRefused {
			return nil, err // The credentials or the URL are wrong.
		}
		if err == nil {
			err = cmp.Or(misconfiguredNode(status), disagreement(status.Configuration), nonVoters(status), differentFiles(status))
		}
		if err == nil {
			return status, nil
		}
		if !time.Now().Before(deadline) {
			return status, fmt.Errorf("no agreement after %s: %w", timeout, err)
		}
		if err.Error() != printed && ctx.Err() == nil {
			printed = err.Error()
			fmt.Fprintf(stderr, "Waiting: %s\n", printed)
		}
		select {
		case <-ctx.Done():
			return status, fmt.Errorf("interrupted: %w", err)
		case <-time.After(min(agreementPollInterval, time.Until(deadline))):
		}
	}
}

// agreementStatus returns the status of the cluster, along with an error if the responding node is
// not a part of it.
func agreementStatus(ctx context.Context, node client.Endpoint) (*api.ClusterStatus, error) {
	resp, err := client.ReadResponse[api.ClusterStatus](client.Do(ctx, node, http.MethodGet, "api/v1/cluster", nil, nil))
	if err != nil {
		return nil, err
	}
	return resp.Data, notListed(resp.Data, resp.Header.Get("X-Deucalion-Node"))
}

// notListed returns an error if the status lacks the node that has sent it. A new node reports the
// members of its snapshot, which may agree among themselves, until it receives the entry that adds it.
func notListed(status *api.ClusterStatus, responder string) error {
	isListed := slices.ContainsFunc(status.Nodes, func(n peers.Status) bool { return n.ID == responder })
	switch {
	case status.Removed != "":
		return fmt.Errorf("node %s is no longer a member, so name another one in --url: %s", responder, status.Removed)
	case !isListed && responder != "": // A proxy may drop the header.
		return fmt.Errorf("node %s is not in its own list of members; it is still joining, which may need a longer --timeout, or it was removed", responder)
	}
	return nil
}

// misconfiguredNode returns an error if a node lacks a required feature, or has a peer that belongs
// to another cluster. The configuration can agree in both cases.
func misconfiguredNode(status *api.ClusterStatus) error {
	for _, n := range status.Nodes {
		for _, c := range protocol.DegradedField.Get(n).Or(nil) {
			if c.Reason == health.OtherCluster || c.Reason == health.MissingFeature {
				return errors.New(c.Warning(n.ID))
			}
		}
	}
	return nil
}

// nonVoters returns an error that names every node that cannot vote yet, or nil. Until
// it can, the node adds no fault tolerance, and its settings have no vote.
func nonVoters(status *api.ClusterStatus) error {
	var problems []string
	for _, n := range status.Nodes {
		if !n.Voter {
			problems = append(problems, fmt.Sprintf("node %s is not a voter yet", n.ID))
		} else if n.Recovering != "" {
			problems = append(problems, fmt.Sprintf("node %s cannot vote yet, because %s", n.ID, n.Recovering))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("%s; a new node becomes a voter once it has joined and caught up, which may need a longer --timeout", strings.Join(problems, "; "))
}

func differentFiles(status *api.ClusterStatus) error {
	if len(status.FilesWarnings) == 0 {
		return nil
	}
	return errors.New(strings.Join(status.FilesWarnings, "; "))
}

// disagreement returns an error that names every node that does not agree, or nil.
func disagreement(status *rollout.Status) error {
	if status == nil {
		return errors.New("the response does not report the agreement; check --url")
	}
	if status.Agreed {
		return nil
	}
	var problems []string
	for _, n := range status.Nodes {
		if n.State != rollout.Agrees {
			problems = append(problems, fmt.Sprintf("node %s %s", n.ID, n.Detail))
		}
	}
	return errors.New(strings.Join(problems, "; "))
}

// noNodeHasAll reports whether every reachable node differs from the configuration in effect.
func noNodeHasAll(nodes []rollout.Node) bool {
	return !slices.ContainsFunc(nodes, func(n rollout.Node) bool {
		return n.State != rollout.Unreachable && len(n.Differences) == 0
	})
}

// describeInEffect names the configuration in effect.
func describeInEffect(status *rollout.Status) string {
	followsPushes := slices.ContainsFunc(status.Nodes, func(n rollout.Node) bool { return n.Version != nil })
	switch {
	case status.Version != 0 && status.InEffect != "":
		return fmt.Sprintf("version %d (%s)", status.Version, status.InEffect)
	case followsPushes:
		return cmp.Or(status.InEffect, "none")
	}
	return cmp.Or(status.InEffect, "each node's own")
}

// printConfiguration prints which configuration is in effect, and how each node deviates from it.
func printConfiguration(w io.Writer, status *rollout.Status, filesDiffer bool) {
	if status == nil {
		return
	}
	var agreeing, details []string
	for _, n := range status.Nodes {
		if n.State == rollout.Agrees {
			agreeing = append(agreeing, n.ID)
		} else {
			details = append(details, fmt.Sprintf("  node %s %s\n", n.ID, n.Detail))
		}
		if status.Version != 0 && n.Version == nil && n.State != rollout.Unreachable {
			details = append(details, fmt.Sprintf("  node %s reads its own files, because it runs without --config.source=cluster\n", n.ID))
		}
		if len(n.Own) > 0 {
			details = append(details, fmt.Sprintf("  node %s has its own %s\n", n.ID, rollout.Format(n.Own)))
		}
	}
	if status.InEffect != "" && noNodeHasAll(status.Nodes) {
		details = append(details, "  no reachable node has all of it: the rules and each job follow their own majority, "+
			"so it may mix versions; give all nodes the same files\n")
	}
	summary := "all nodes agree"
	if filesDiffer {
		summary = "the same on all nodes, but their own files or flags need attention"
	}
	if !status.Agreed {
		summary = fmt.Sprintf("%d of %d nodes agree", len(agreeing), len(status.Nodes))
		if len(agreeing) > 0 {
			summary += " (" + strings.Join(agreeing, ", ") + ")"
		}
	}
	fmt.Fprintf(w, "configuration in effect: %s, %s\n%s", describeInEffect(status), summary, strings.Join(details, ""))
}
