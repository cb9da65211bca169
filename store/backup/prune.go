package backup

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"
)

// Prune deletes a cluster's oldest archives, and returns their names. The keep argument is the number of
// intact archives to retain. The newest argument describes an archive that the caller has just verified. It
// counts as retained unless it is dated after the watermark. Only older archives can be deleted.
//
// Prune verifies each older archive before it counts that archive as retained. It neither counts nor deletes:
//
//   - Archives dated after the watermark. The extra backups caused by a clock jump must not displace older
//     archives.
//   - Files whose manifest is unreadable or does not match the file name. These are reported in the error.
func Prune(ctx context.Context, storage Storage, newest *Manifest, keep int, watermark time.Time) (deleted []string, err error) {
	files, err := storage.List(ctx)
	if err != nil {
		return nil, err
	}

	var older []string
	for _, f := range files {
		if strings.HasPrefix(f.Name, prefixOf(newest.Cluster)) && strings.HasSuffix(f.Name, nameSuffix) && f.Name < newest.Name() {
			older = append(older, f.Name)
		}
	}
	if len(older) < keep {
		return nil, nil
	}
	slices.Sort(older)

	var problems []error
	kept := 1
	if newest.Time.After(watermark) {
		kept = 0
	}
	for _, name := range slices.Backward(older) {
		m, err := manifestOf(ctx, storage, name, Options{})
		switch {
		case ctx.Err() != nil:
			return deleted, context.Cause(ctx)
		case err != nil:
			// The file is left alone, and reported below.
		case m.Name() != name:
			err = errors.New(storage.Path(name) + " is a copy of " + m.Name())
		case m.Time.After(watermark):
			// The archive may have been written while the clock was ahead, so leave it alone.
		case kept < keep:
			_, err = openIn(ctx, storage, name, Options{})
			if err == nil {
				kept++
			}
		default:
			err = storage.Remove(ctx, name)
			if err == nil {
				deleted = append(deleted, name)
			}
		}

		if err != nil && len(problems) < maxProblems {
			problems = append(problems, err)
		}
	}
	return deleted, errors.Join(problems...)
}

// maxProblems limits how many bad files Prune lists in its error.
const maxProblems = 10
