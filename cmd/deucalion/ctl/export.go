// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/samplefile"
)

func exportCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion export", "Print the stored samples of the matching series.")
	selectors := app.Flag("match", `Series selector, such as {job="node"}. Repeat it to export several.`).Required().Strings()
	var start, end pastTime
	app.Flag("start", "Time of the oldest sample, as "+pastTimeFormats+". The default is no limit.").SetValue(&start)
	app.Flag("end", "Time of the newest sample, in the same formats. The default is no limit.").SetValue(&end)
	consistency := addConsistencyFlag(app)
	node := addNodeFlags(app)
	return cli.Job{App: app, Node: node, Action: "exporting", Work: func(ctx context.Context) error {
		e := &export{
			from:   node.Endpoint,
			params: url.Values{"match[]": *selectors, "start": {start.param}, "end": {end.param}},
			out:    bufio.NewWriterSize(cli.Unshared(stdout), 256<<10),
			step:   progress.Begin(ctx, "Exporting", 0, progress.Bytes),
		}
		defer e.step.End()
		if *consistency != "" {
			e.params.Set("consistency", *consistency)
		}
		err := e.finish(e.run(ctx, stderr))
		cli.PrintWarnings(stderr, e.warnings)
		switch {
		case err != nil && e.lines > 0:
			return fmt.Errorf("the output is incomplete: %w", err)
		case err == nil && e.lines == 0:
			cli.PrintWarnings(stderr, []string{"no samples match"})
		}
		return err
	}}
}

// export copies whole lines from /api/v1/export, and resumes after the last one. It holds back the end
// of that line until it knows what follows, so the output looks complete only once it is.
type export struct {
	from     client.Endpoint
	params   url.Values
	out      *bufio.Writer
	step     *progress.Step
	lines    int
	lastLine []byte
	warnings []string // Those of all responses, each once.
	ended    bool
	failure  error // Ends the export without a retry.
}

func (e *export) run(ctx context.Context, stderr io.Writer) error {
	logger := commandLogger(stderr)
	retrier := client.Retrier{Logger: logger}
	for !e.ended && e.failure == nil {
		err := retrier.Do(ctx, func() error {
			before := e.lines
			err := e.request(ctx)
			if err != nil && e.lines > before && ctx.Err() == nil { // Only stalls use up the retries.
				logger.Warn("Export broke off, will resume", "err", err)
				return nil
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return e.failure
}

func (e *export) request(ctx context.Context) error {
	if e.lines > 0 {
		series, t, err := samplefile.LastSample(e.lastLine)
		if err != nil {
			e.failure = err
			return nil
		}
		after, _ := json.Marshal(series) // Encoding strings never fails.
		e.params.Set("after", string(after))
		e.params.Set("after_timestamp", strconv.FormatInt(t, 10))
	}
	resp, err := postForm(ctx, e.from, "api/v1/export", e.params)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return client.ResponseError(resp)
	}
	for _, warning := range resp.Header.Values("X-Deucalion-Warning") {
		if !slices.Contains(e.warnings, warning) {
			e.warnings = append(e.warnings, warning)
		}
	}
	body := bufio.NewReaderSize(resp.Body, 256<<10)
	for !e.ended && e.failure == nil {
		line, err := body.ReadBytes('\n')
		if err != nil {
			return fmt.Errorf("read the export: %w", err)
		}
		switch {
		case len(line) == 1 && strings.Contains(resp.Header.Get("Content-Type"), "json"):
			e.ended = true
		case bytes.HasPrefix(line, []byte(`{"metric":`)):
			e.failure = e.write(line)
		default:
			e.failure = fmt.Errorf("the server has sent %s", cli.Printable(fmt.Sprintf("%.300s", bytes.TrimSpace(line))))
		}
	}
	return nil
}

func (e *export) write(line []byte) error {
	if e.lines > 0 {
		_, _ = e.out.WriteString(samplefile.LineEnd) // An error recurs at the next write.
	}
	e.lines++
	e.lastLine = line
	e.step.Add(int64(len(line)))
	unended, ok := bytes.CutSuffix(line, []byte(samplefile.LineEnd))
	if !ok {
		unended = bytes.TrimSuffix(line, []byte(samplefile.LastLineEnd))
	}
	_, err := e.out.Write(unended)
	return err
}

// finish ends the output of an export that has failed with err, or succeeded. After a failure, the last
// line stays invalid JSON, so that other programs notice it too.
func (e *export) finish(err error) error {
	end := samplefile.LastLineEnd
	if err != nil {
		end = "\n"
	}
	if e.lines > 0 {
		_, _ = e.out.WriteString(end) // An error recurs in Flush.
	}
	return cmp.Or(err, e.out.Flush())
}

func postForm(ctx context.Context, base client.Endpoint, path string, params url.Values) (*http.Response, error) {
	header := map[string]string{"Content-Type": "application/x-www-form-urlencoded"}
	return client.Do(ctx, base, http.MethodPost, path, header, strings.NewReader(params.Encode()))
}
