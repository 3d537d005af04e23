// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	// textRequestLines keeps a request below the limit of 32 MiB.
	textRequestLines = 100_000
	// minTextSamples is the number of samples up to which a small input is repeated.
	minTextSamples = 20_000
	textImportPath = "/api/v1/import/prometheus"
)

// Text prints the cost of importing and exporting each number of samples as text, on a cluster and on
// VictoriaMetrics. The CPU time is that of all servers and of the deucalion command.
func Text(ctx context.Context, o Options, nodes int, sizes []int) error {
	dir := filepath.Join(o.Dir, "text")
	defer os.RemoveAll(dir)
	c, err := local.NewCluster(local.ClusterOptions{Bin: o.Bin, Dir: filepath.Join(dir, "ours"), Nodes: nodes, Flags: o.Flags})
	if err != nil {
		return err
	}
	defer c.Close()
	leader, err := startCluster(ctx, c)
	if err != nil {
		return err
	}
	victoria, stop, err := newVictoria(o.Victoria, filepath.Join(dir, "victoria"))
	if err != nil {
		return err
	}
	defer stop()
	if _, err := startAndWait(ctx, victoria); err != nil {
		return err
	}
	b := &textBench{bin: o.Bin, nodes: c.Nodes, ours: "http://" + leader.Addr, victoria: victoria, file: filepath.Join(dir, "samples")}
	fmt.Fprintf(o.Out, "%-8s%10s%24s%24s%11s\n", "", "Samples", "Deucalion: CPU, elapsed", "Victoria: CPU, elapsed", "CPU ratio")
	for _, samples := range sizes {
		costs, err := b.run(ctx, samples)
		if err != nil {
			return err
		}
		for i, name := range []string{"request", "file", "export"} {
			ours, theirs := costs[i][0], costs[i][1]
			fmt.Fprintf(o.Out, "%-8s%10d%24s%24s%11.2f\n", name, samples, ours, theirs, ours.cpu.Seconds()/theirs.cpu.Seconds())
		}
	}
	return nil
}

type textBench struct {
	bin, ours, file string
	nodes           []*local.Server
	victoria        *local.Server
	inputs          int
	commandCPU      time.Duration // The sum over all commands.
}

type textCost struct{ cpu, elapsed time.Duration }

func (c textCost) String() string {
	return fmt.Sprintf("%.1f ms, %.1f ms", c.cpu.Seconds()*1000, c.elapsed.Seconds()*1000)
}

// run returns the mean costs of requests, a file and an export, for both products.
func (b *textBench) run(ctx context.Context, samples int) (costs [3][2]textCost, err error) {
	theirs := "http://" + b.victoria.Addr
	rounds := max(1, minTextSamples/samples)
	measure := func(row int, ours, victoria func() error) {
		err = errors.Join(err, b.measure(&costs[row][0], rounds, b.nodes, ours), b.measure(&costs[row][1], rounds, []*local.Server{b.victoria}, victoria))
	}
	// VictoriaMetrics responds before it has stored the samples.
	toVictoria := func(requests ...[]byte) error {
		return errors.Join(postAll(ctx, theirs+textImportPath, requests...), postAll(ctx, theirs+"/internal/force_flush", nil))
	}
	for i := 0; i < rounds && err == nil; i++ {
		requests, _ := b.generate(samples)
		measure(0, func() error { return postAll(ctx, b.ours+textImportPath, requests...) }, func() error { return toVictoria(requests...) })
		requests, selector := b.generate(samples)
		file := slices.Concat(requests...)
		err = errors.Join(err, os.WriteFile(b.file, file, 0o600))
		measure(1, func() error { return b.command(ctx, "import", b.file) }, func() error { return toVictoria(file) })
		measure(2, func() error { return b.command(ctx, "export", "--match="+selector) },
			func() error { return postAll(ctx, theirs+"/api/v1/export?match[]="+url.QueryEscape(selector), nil) })
	}
	return costs, err
}

// generate returns new series of counters and gauges, with one sample per second up to now.
func (b *textBench) generate(samples int) (requests [][]byte, selector string) {
	b.inputs++
	series := min(samples, max(100, samples/1000))
	start, random := time.Now().Add(-time.Duration(samples/series)*time.Second).UnixMilli(), rand.New(rand.NewPCG(1, 1))
	var text []byte
	for i := range samples {
		id, step := i%series, i/series
		value := float64(step*id + random.IntN(id+1))
		if id%2 == 1 {
			value = float64(random.IntN(100_000)) / 1000
		}
		text = fmt.Appendf(text, "metric_%d{job=\"input-%d\",instance=\"host-%d:9100\"} %g %d\n", id%50, b.inputs, id/50, value, start+int64(step)*1000)
		if (i+1)%textRequestLines == 0 || i == samples-1 {
			requests, text = append(requests, text), nil
		}
	}
	return requests, fmt.Sprintf(`{job="input-%d"}`, b.inputs)
}

// measure adds the share of one round to cost. It includes the work that follows the response.
func (b *textBench) measure(cost *textCost, rounds int, servers []*local.Server, work func() error) error {
	before, errBefore := b.cpuTime(servers)
	start := time.Now()
	err := work()
	elapsed := time.Since(start)
	time.Sleep(min(elapsed, 2*time.Second))
	after, errAfter := b.cpuTime(servers)
	cost.cpu += (after - before) / time.Duration(rounds)
	cost.elapsed += elapsed / time.Duration(rounds)
	return errors.Join(errBefore, err, errAfter)
}

func (b *textBench) cpuTime(servers []*local.Server) (time.Duration, error) {
	total := b.commandCPU
	for _, s := range servers {
		used, err := bench.CPUTime(s.PID())
		if err != nil {
			return 0, err
		}
		total += used
	}
	return total, nil
}

func (b *textBench) command(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, b.bin, append(args, "--url="+b.ours)...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("deucalion %s: %w: %s", args[0], err, &stderr)
	}
	b.commandCPU += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return nil
}

// postAll posts one body after the other, and discards the uncompressed responses.
func postAll(ctx context.Context, to string, bodies ...[]byte) error {
	for _, body := range bodies {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, to, bytes.NewReader(body))
		if err != nil {
			return err
		}
		req.Header.Set("Accept-Encoding", "identity")
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		if resp.StatusCode >= http.StatusMultipleChoices {
			text, _ := io.ReadAll(resp.Body) // The status is the main part of the error.
			return errors.Join(fmt.Errorf("%s: %s: %.500s", to, resp.Status, text), resp.Body.Close())
		}
		_, err = io.Copy(io.Discard, resp.Body)
		if err := errors.Join(err, resp.Body.Close()); err != nil {
			return err
		}
	}
	return nil
}
