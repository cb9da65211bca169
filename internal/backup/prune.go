package backup

import (
	"context"
	"errors"
	"slices"
	"strings"
)

// Prune deletes the oldest archives of a cluster, so that keep complete ones are left. newest has
// just been verified; only older ones are deleted. Each archive that counts is verified again, and a
// file that is not the archive that its name says is neither counted nor deleted. Prune returns the
// deleted names. The error also names the files that did not count.
func Prune(ctx context.Context, p Storage, newest *Manifest, keep int) (deleted []string, err error) {
	files, err := p.List(ctx)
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
	for _, name := range slices.Backward(older) {
		m, err := manifestOf(ctx, p, name, Options{})
		switch {
		case ctx.Err() != nil:
			return deleted, context.Cause(ctx)
		case err != nil:
		case m.Name() != name:
			err = errors.New(p.Path(name) + " is a copy of " + m.Name())
		case kept < keep:
			if _, err = openIn(ctx, p, name, Options{}); err == nil {
				kept++
			}
		default:
			if err = p.Remove(ctx, name); err == nil {
				deleted = append(deleted, name)
			}
		}
		if err != nil && len(problems) < maxProblems {
			problems = append(problems, err)
		}
	}
	return deleted, errors.Join(problems...)
}

// maxProblems is the maximum number of files that an error of Prune names.
const maxProblems = 10
