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

// Newest returns the location of the archive to restore. If location names an archive, Newest returns
// it unchanged. Otherwise location must be a directory or bucket with the archives of one cluster.
//
// If any archive's manifest cannot be read, Newest fails. Falling back to an older archive would
// silently bring back access that has been revoked.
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

	// Do not decrypt, because older archives may be encrypted for other recipients.
	o.Identities = nil
	storage, err := OpenStorage(location, o)
	if err != nil {
		return "", err
	}
	entries, err := listComplete(ctx, storage, o)
	if err != nil {
		return "", err
	}

	// newest maps a cluster's ID to the location of its newest archive.
	newest := map[string]string{}
	for _, e := range entries {
		switch {
		case e.Err == nil:
			newest[e.Manifest.Cluster] = storage.Path(e.Name)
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
	return "", fmt.Errorf("%s holds archives of %d clusters, so name the one to restore; the newest of each are %s",
		location, len(choices), strings.Join(choices, ", "))
}

// listComplete lists the archives in storage from oldest to newest, omitting partial archives. Archives with
// an unreadable manifest are included.
func listComplete(ctx context.Context, storage Storage, o Options) ([]Entry, error) {
	entries, err := List(ctx, storage, o)
	if err != nil {
		return nil, err
	}
	entries = slices.DeleteFunc(entries, func(e Entry) bool { return e.Err == nil && e.Manifest.Partial })
	slices.SortStableFunc(entries, compareAge)
	return entries, nil
}

// compareAge orders the archives of one cluster from old to new. It compares incarnations first, because a
// recovery may set the revision back.
func compareAge(a, b Entry) int {
	return cmp.Or(cmp.Compare(a.Manifest.Incarnation, b.Manifest.Incarnation), cmp.Compare(a.Manifest.Revision, b.Manifest.Revision))
}

// NewestOfCluster returns the location of a cluster's newest archive in a directory or bucket, or "" if there
// is none. Archives of other clusters are ignored. It returns an error if there is an unreadable archive
// that, judging by its name, could be the newest.
func NewestOfCluster(ctx context.Context, location, cluster string, o Options) (string, error) {
	// Do not decrypt. Only the manifests are needed, and some archives may be encrypted for other recipients.
	o.Identities = nil
	storage, err := OpenStorage(location, o)
	if err != nil {
		return "", err
	}
	entries, err := listComplete(ctx, storage, o)
	if err != nil {
		return "", err
	}

	var newest, standardName string
	for _, e := range entries {
		if e.Err == nil && e.Manifest.Cluster == cluster {
			newest = storage.Path(e.Name)
			standardName = e.Manifest.Name()
		}
	}

	for _, e := range entries {
		hasLaterName := strings.HasPrefix(e.Name, prefixOf(cluster)) && e.Name > standardName
		hasCustomName := !strings.HasPrefix(e.Name, namePrefix) && !errors.Is(e.Err, errNotArchive)
		if e.Err != nil && (hasLaterName || hasCustomName) {
			return "", fmt.Errorf("%w; it may be the newest archive, so move it elsewhere and make a new one", e.Err)
		}
	}
	return newest, nil
}

// Any returns the location of some archive in storage, even a corrupt one, or "" if storage holds no archive.
func Any(ctx context.Context, storage Storage) (string, error) {
	files, err := storage.List(ctx)
	if err != nil {
		return "", err
	}
	for _, f := range slices.Backward(files) {
		if !strings.HasSuffix(f.Name, nameSuffix) {
			continue
		}
		if _, err := manifestOf(ctx, storage, f.Name, Options{}); !errors.Is(err, errNotArchive) {
			return storage.Path(f.Name), nil
		}
	}
	return "", nil
}
