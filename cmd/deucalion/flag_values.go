// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/alecthomas/kingpin/v2"
	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/cluster/capacity"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// messageTypes is a repeatable flag that collects remote-write protobuf message names.
type messageTypes struct{ to *remoteapi.MessageTypes }

// IsCumulative marks the flag as repeatable for kingpin.
func (*messageTypes) IsCumulative() bool { return true }

func (m *messageTypes) String() string { return strings.Join(m.to.Strings(), ",") }

func (m *messageTypes) Set(name string) error {
	if slices.Contains(m.to.Strings(), name) {
		return fmt.Errorf("duplicated message type %q: list each type once", name)
	}
	message := remoteapi.WriteMessageType(name)
	err := message.Validate()
	if err == nil {
		*m.to = append(*m.to, message)
	}
	return err
}

// labelNames is a repeatable flag that collects label names.
type labelNames []string

// IsCumulative marks the flag as repeatable for kingpin.
func (*labelNames) IsCumulative() bool { return true }

func (l *labelNames) String() string { return strings.Join(*l, ",") }

func (l *labelNames) Set(s string) error {
	if !model.UTF8Validation.IsValidLabelName(s) || s == model.MetricNameLabel || strings.ContainsFunc(s, unicode.IsControl) {
		return fmt.Errorf("expected a label name but got %q", s)
	}
	if strings.Contains(s, ",") {
		return errors.New("expected one label name, without commas; repeat the flag for each label")
	}
	if !slices.Contains(*l, s) {
		*l = append(*l, s)
		slices.Sort(*l) // The order on the command line is irrelevant.
	}
	return nil
}

// sampleLimit is an integer that may be written as 5e7, which is how Prometheus writes the default.
type sampleLimit int

func (l *sampleLimit) String() string { return strconv.Itoa(int(*l)) }

func (l *sampleLimit) Set(s string) error {
	f, err := strconv.ParseFloat(s, 64)
	if err != nil || f != float64(int(f)) {
		return fmt.Errorf("expected an integer but got %q", s)
	}
	*l = sampleLimit(f)
	return nil
}

// maxSeries is a number of series, or capacity.Auto.
type maxSeries int64

func (m *maxSeries) String() string {
	if *m == capacity.Auto {
		return "auto"
	}
	return strconv.FormatInt(int64(*m), 10)
}

func (m *maxSeries) Set(s string) error {
	if s == "auto" {
		*m = capacity.Auto
		return nil
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || n < 0 {
		return fmt.Errorf("expected \"auto\" or a non-negative number but got %q", s)
	}
	*m = maxSeries(n)
	return nil
}

// retentionTime is a duration that remembers how it was written.
type retentionTime struct {
	*model.Duration
	written string
}

func (r *retentionTime) Set(s string) error {
	r.written = s
	return r.Duration.Set(s)
}

// maxUndoWindow catches typos, because lowering the flag again takes as long as the window.
const maxUndoWindow = 365 * 24 * time.Hour

// undoWindow is a duration flag that stores 0 as a negative value, because 0 selects the default in
// server.StorageConfig.
type undoWindow model.Duration

func (w *undoWindow) Set(s string) error {
	d, err := model.ParseDuration(s)
	if err != nil {
		return err
	}
	if time.Duration(d) > maxUndoWindow {
		return fmt.Errorf("must be at most %s", model.Duration(maxUndoWindow))
	}
	*w = undoWindow(cmp.Or(d, -1))
	return nil
}

func (w *undoWindow) String() string { return model.Duration(max(*w, 0)).String() }

// warnAboutMonths logs a warning for each retention flag that was probably meant as months.
func warnAboutMonths(app *kingpin.Application, logger *slog.Logger) {
	for _, f := range app.Model().Flags {
		if r, ok := f.Value.(*retentionTime); ok {
			if warning := expiry.MonthsWarning(r.written); warning != "" {
				logger.Warn("The retention may be shorter than intended", "flag", "--"+f.Name, "reason", warning)
			}
		}
	}
}

// warnAboutShortBlocks logs a warning if the maximum block duration is too short to take effect.
func warnAboutShortBlocks(maxSpan time.Duration, logger *slog.Logger) {
	if maxSpan > 0 && maxSpan < 2*time.Hour {
		logger.Warn("Raising the maximum block duration to 2h", "flag", "--"+maxBlockDurationFlag, "configured", model.Duration(maxSpan))
	}
}

// flagValues returns the value of each flag of app by name, except for kingpin's built-in flags.
func flagValues(app *kingpin.Application) map[string]string {
	boilerplate := kingpin.New("", "").Version("")
	shown := map[string]string{}
	for _, f := range app.Model().Flags {
		if boilerplate.GetFlag(f.Name) == nil {
			shown[f.Name] = redact.URLs(f.Value.String())
		}
	}
	return shown
}
