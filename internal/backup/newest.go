package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
)

// Newest returns the location of the archive to restore. location is that archive, or a place
// that holds the archives of one cluster. It never falls back to an older archive, which would
// bring back revoked access unnoticed: one whose manifest cannot be read is an error.
func Newest(ctx context.Context, location string, o Options) (string, error) {
	isArchive := strings.HasSuffix(location, nameSuffix)
	if !IsS3(location) {
		info, err := os.Stat(location)
		if err != nil {
			return "", err
		}
		isArchive = !info.IsDir()
	}
	if isArchive {
		return location, nil
	}
	o.Identities = nil // older archives may have other recipients
	p, err := OpenStorage(location, o)
	if err != nil {
		return "", err
	}
	entries, err := List(ctx, p, o)
	if err != nil {
		return "", err
	}
	// A recovery increases the incarnation, but may lower the revision.
	slices.SortStableFunc(entries, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(a.Manifest.Incarnation, b.Manifest.Incarnation), cmp.Compare(a.Manifest.Revision, b.Manifest.Revision))
	})
	newest := map[string]string{} // by cluster
	for _, e := range entries {
		switch {
		case e.Err == nil:
			newest[e.Manifest.Cluster] = p.Path(e.Name)
		case !errors.Is(e.Err, errNotArchive):
			return "", fmt.Errorf("%w; it may be the newest archive, so name the one to restore", e.Err)
		}
	}
	choices := slices.Sorted(maps.Values(newest))
	switch len(choices) {
	case 0:
		return "", fmt.Errorf("there is no archive in %s", location)
	case 1:
		return choices[0], nil
	}
	return "", fmt.Errorf("%s holds archives of %d clusters, so name the one to restore; the newest of each are %s", location, len(choices), strings.Join(choices, ", "))
}

// Any returns the location of an archive in a place, damaged or not; "" = there is none.
func Any(ctx context.Context, p Storage) (string, error) {
	files, err := p.List(ctx)
	if err != nil {
		return "", err
	}
	for _, f := range slices.Backward(files) {
		if !strings.HasSuffix(f.Name, nameSuffix) {
			continue
		}
		if _, err := manifestOf(ctx, p, f.Name, Options{}); !errors.Is(err, errNotArchive) {
			return p.Path(f.Name), nil
		}
	}
	return "", nil
}
