// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/thanos-io/objstore"
)

var errNoBackup = errors.New("no backup found")

// Listing is the content of a repository.
type Listing struct {
	// Backups are sorted oldest first. Exemplars, Metadata and LongTerm are omitted to save memory.
	Backups []*Backup
	// Unreadable holds the error for each manifest that cannot be read, by backup name.
	Unreadable map[string]error
}

// List reads all manifests.
func (r *Repository) List(ctx context.Context) (*Listing, error) {
	names, err := listNames(ctx, r.objects, manifestSuffix)
	if err != nil {
		return nil, err
	}
	l := &Listing{Unreadable: map[string]error{}}
	for _, name := range names {
		b, err := readManifest(ctx, r.objects, name)
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case err == nil:
			b.Exemplars, b.Metadata, b.LongTerm = nil, nil, nil
			l.Backups = append(l.Backups, b)
		case r.notFound(err): // The backup was pruned after the listing.
		// A JSON file whose name does not start with a time is not a manifest.
		case !timeOf(name).IsZero():
			l.Unreadable[name] = err
		}
	}
	slices.SortStableFunc(l.Backups, func(a, b *Backup) int {
		return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Index, b.Index))
	})
	return l, nil
}

// unavailable returns the error of a manifest that may be intact, but could not be downloaded.
func (l *Listing) unavailable() error {
	for _, err := range l.Unreadable {
		if errors.Is(err, errUnavailable) {
			return err
		}
	}
	return nil
}

// IsFolder reports whether a location is the backup/ folder of a repository, in which the blocks of
// the backups would pass for long-term storage.
func IsFolder(ctx context.Context, location objstore.Bucket) (bool, error) {
	isManifest := func(name string) bool { return !timeOf(name).IsZero() }
	// Earlier releases could create a repository inside another one.
	names, err := listNames(ctx, objstore.NewPrefixedBucket(location, folder), manifestSuffix)
	if err != nil || slices.ContainsFunc(names, isManifest) {
		return false, err
	}
	names, err = listNames(ctx, location, manifestSuffix)
	return slices.ContainsFunc(names, isManifest), err
}

// notFound reports whether err or an error that it wraps means that an object does not exist.
func (r *Repository) notFound(err error) bool {
	for ; err != nil; err = errors.Unwrap(err) {
		if r.objects.IsObjNotFoundErr(err) {
			return true
		}
	}
	return false
}

// listNames returns the sorted names of the top-level objects with a suffix, without that suffix.
func listNames(ctx context.Context, in objstore.BucketReader, suffix string) (names []string, err error) {
	err = in.Iter(ctx, "", func(object string) error {
		if name, ok := strings.CutSuffix(object, suffix); ok {
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list backups: %w", err)
	}
	slices.Sort(names)
	return names, nil
}

// timeOf returns the time in the name of a backup, or the zero time if there is none.
func timeOf(name string) time.Time {
	prefix, _, _ := strings.Cut(name, "-")
	t, _ := time.Parse(timeLayout, prefix)
	return t
}

// resolveName returns the full name of a backup. name may be just the timestamp, if that is unique.
func resolveName(names []string, name string) (string, error) {
	if slices.Contains(names, name) {
		return name, nil
	}
	matches := slices.DeleteFunc(slices.Clone(names), func(n string) bool { return !strings.HasPrefix(n, name+"-") })
	switch len(matches) {
	case 0:
		return "", fmt.Errorf("there is no backup %s; \"deucalion backup list\" shows the names", name)
	case 1:
		return matches[0], nil
	}
	return "", fmt.Errorf("several backups began at %s; choose one of %s", name, strings.Join(matches, ", "))
}

// Selector narrows down the backups of a repository. Empty fields match every backup.
type Selector struct {
	Name      string
	ClusterID string
	Labels    labels.Labels // The complete set of external labels.
}

// Matches reports whether b is from the selected cluster. It ignores Name.
func (s Selector) Matches(b *Backup) bool {
	return (s.ClusterID == "" || s.ClusterID == b.ClusterID) &&
		(s.Labels.IsEmpty() || labels.Equal(s.Labels, labels.FromMap(b.Labels)))
}

// Select returns the named backup, or else the newest backup of each selected cluster. It fails if
// there is none, or if an unreadable manifest may be newer.
func (r *Repository) Select(ctx context.Context, s Selector) ([]*Backup, error) {
	if s.Name != "" {
		b, err := r.named(ctx, s)
		if err != nil {
			return nil, err
		}
		return []*Backup{b}, nil
	}
	l, err := r.List(ctx)
	if err != nil {
		return nil, err
	}
	newest := l.newest(s)
	var since time.Time
	if len(newest) > 0 {
		since = newest[0].Time
	}
	if err := r.checkUnreadable(l, since); err != nil {
		return nil, err
	}
	if len(newest) == 0 {
		return nil, fmt.Errorf("%w%s", errNoBackup, l.describe())
	}
	return newest, nil
}

func (r *Repository) named(ctx context.Context, s Selector) (*Backup, error) {
	b, err := Latest(ctx, r.objects, s.Name)
	if err == nil && !s.Matches(b) {
		return nil, fmt.Errorf("%s does not match --external-label or --cluster-id", b)
	}
	return b, err
}

// newest returns the newest backup of each selected cluster, oldest first. It compares log
// positions, because the clock of the machine that made a backup may have been wrong.
func (l *Listing) newest(s Selector) (heads []*Backup) {
	for _, b := range l.Backups {
		if !s.Matches(b) || slices.ContainsFunc(heads, func(h *Backup) bool { return h.follows(b) && !b.follows(h) }) {
			continue
		}
		heads = append(slices.DeleteFunc(heads, b.follows), b)
	}
	return heads
}

// checkUnreadable returns an error if an unreadable manifest is not older than since, because it
// may be the backup that the operator expects. It logs a warning for older ones.
func (r *Repository) checkUnreadable(l *Listing, since time.Time) error {
	for _, name := range slices.Sorted(maps.Keys(l.Unreadable)) {
		if !timeOf(name).Before(since) {
			return fmt.Errorf("%w; it may be the backup that you want, so name another with --backup, or remove it with \"deucalion backup delete\"%s",
				l.Unreadable[name], l.describe())
		}
		r.logger.Warn("Ignoring an older backup with an unreadable manifest", "err", l.Unreadable[name])
	}
	return nil
}

// describe returns a suffix for an error message that lists the backups that the operator can
// choose from.
func (l *Listing) describe() string { return describe(l.newest(Selector{})) }

func describe(newest []*Backup) string {
	if len(newest) == 0 {
		return ""
	}
	var text strings.Builder
	text.WriteString("\nThe newest backup of each cluster:")
	for _, b := range newest {
		fmt.Fprintf(&text, "\n  %s: %s, %s", b, english.Plural(len(b.Blocks), "block", ""), humanize.IBytes(uint64(b.Bytes())))
	}
	return text.String()
}

func errAmbiguous(newest []*Backup) error {
	return fmt.Errorf("found backups of %d clusters; choose one with --backup, --cluster-id or --external-label%s",
		len(newest), describe(newest))
}
