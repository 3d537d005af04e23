// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"

	"github.com/prometheus/prometheus/storage"
)

// Settled is the former name of [Island.Recovered].
//
// Deprecated: Use Recovered.
func (i *Island) Settled(term context.Context) bool { return i.Recovered(term) }

// Ruling is the former name of [RulerView].
//
// Deprecated: Use RulerView.
type Ruling = RulerView

// Ruling is the former name of [Island.RulerView].
//
// Deprecated: Use RulerView.
func (i *Island) Ruling(await func(term context.Context)) RulerView { return i.RulerView(await) }

// Scraping is the former name of [ScraperView].
//
// Deprecated: Use ScraperView.
type Scraping = ScraperView

// Scraping is the former name of [Island.ScraperView].
//
// Deprecated: Use ScraperView.
func (i *Island) Scraping() *ScraperView { return i.ScraperView() }

// RuleSource returns source.
//
// Deprecated: Source includes the samples that have not been merged yet.
func (i *Island) RuleSource(source storage.Queryable) storage.Queryable { return source }
