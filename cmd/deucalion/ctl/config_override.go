// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/redact"
)

// overridePreviewTimeout is how long an address may stay silent before it counts as down. A node
// first waits for up to 10 seconds for a quorum.
const overridePreviewTimeout = 25 * time.Second

// overrideAnswer is the response of one address to a push without a quorum.
type overrideAnswer struct {
	address *url.URL
	node    *config.Override // nil if err is set
	err     error
	silent  bool // The address has not responded.
}

// pushWithoutQuorum gives files to every node in --url that responds. It changes nothing unless all
// of them accept the files, so one node with a quorum stops it.
func (c *configClient) pushWithoutQuorum(ctx context.Context, dir string, files config.Bundle, force bool, stdout io.Writer) error {
	body, err := json.Marshal(config.Request{Files: files})
	if err != nil {
		return err
	}
	previewCtx, cancel := context.WithTimeout(ctx, overridePreviewTimeout)
	defer cancel()
	addresses := append([]*url.URL{c.node.options.URL}, c.node.options.Fallbacks...)
	var targets []*url.URL
	var refusals []error
	for _, a := range c.postToEach(previewCtx, addresses, "override/preview", body) {
		if a.err == nil && !force {
			a.err = checkOverrideIsFresh(dir, a.node.Replaces)
		}
		switch {
		case a.silent:
			fmt.Fprintf(c.stderr, "warning: no response from %s: %s\n", a.address.Host, redact.Error(a.err))
		case a.err != nil:
			refusals = append(refusals, fmt.Errorf("%s: %w", a.address.Host, a.err))
		default:
			targets = append(targets, a.address)
		}
	}
	if len(refusals) > 0 {
		return errors.Join(refusals...)
	}
	if len(targets) == 0 {
		return errors.New("no node has responded, so nothing was changed")
	}
	return printOverrides(stdout, c.stderr, dir, c.postToEach(ctx, targets, "override", body))
}

// checkOverrideIsFresh fails unless dir has had the files of the version that it would replace.
func checkOverrideIsFresh(dir string, replaced config.Version) error {
	seen, err := hasPush(dir, replaced.Origin)
	switch {
	case seen || err != nil || replaced.Number == 0:
		return err
	case replaced.Origin == "":
		return fmt.Errorf("the node has restarted, and cannot tell whether version %d was pushed from %s; nothing was changed. "+
			"If the directory is up to date, add --force", replaced.Number, dir)
	}
	return fmt.Errorf("%s was not pushed from %s, so this push could undo it; nothing was changed. "+
		"If the directory is up to date, add --force", replaced, dir)
}

// postToEach sends body to all addresses in parallel, without a failover between them.
func (c *configClient) postToEach(ctx context.Context, addresses []*url.URL, route string, body []byte) []overrideAnswer {
	answers := make([]overrideAnswer, len(addresses))
	var all sync.WaitGroup
	for i, address := range addresses {
		a, one := &answers[i], *c.node
		a.address, one.options.URL, one.options.Fallbacks = address, address, nil
		all.Go(func() {
			a.err = one.Call(ctx, func(ctx context.Context) (err error) {
				a.node, err = client.Post[config.Override](ctx, one.Endpoint, configRoutes+route, "application/json", body)
				_, unknownHost := errors.AsType[*net.DNSError](err)
				a.silent = err != nil && (client.IsTemporary(err) || unknownHost || ctx.Err() != nil)
				status, ok := errors.AsType[*client.StatusError](err)
				if ok && status.Code == http.StatusBadRequest {
					return errors.New(status.Message) // It is about the user's files, not about the request.
				}
				return err
			})
		})
	}
	all.Wait()
	return answers
}

// printOverrides names the nodes that run the files, and those that do not. It returns an error if
// one of the latter is running.
func printOverrides(stdout, stderr io.Writer, dir string, answers []overrideAnswer) error {
	var reached, missed, warnings []string
	var problems []error
	alive := map[string]bool{}
	for _, a := range answers {
		if a.err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", a.address.Host, a.err))
			continue
		}
		reached, warnings = append(reached, a.node.Node), append(warnings, a.node.Warnings...)
		for _, m := range a.node.Members {
			alive[m.ID] = alive[m.ID] || m.Alive
		}
	}
	if len(reached) == 0 {
		return errors.Join(problems...)
	}
	for id := range alive {
		if !slices.Contains(reached, id) {
			missed = append(missed, id)
		}
	}
	cli.PrintWarnings(stderr, sortedSet(warnings))
	fmt.Fprintf(stdout, "running on %s, but not stored in the cluster\n", strings.Join(sortedSet(reached), ", "))
	for _, id := range sortedSet(missed) {
		if alive[id] {
			problems = append(problems, fmt.Errorf("node %s is running, but has not got the files; repeat the push with its address in --url", id))
		} else {
			fmt.Fprintf(stderr, "warning: node %s is unreachable, and does not get the files\n", id)
		}
	}
	fmt.Fprintf(stdout, "When the quorum is back, the majority's jobs and rules apply. Run \"deucalion config push %s\" then.\n", dir)
	return errors.Join(problems...)
}

func sortedSet(items []string) []string { return slices.Compact(slices.Sorted(slices.Values(items))) }
