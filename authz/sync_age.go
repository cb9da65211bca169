package authz

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// A SyncAge describes how far a sync lags behind its database, and how far it may lag. Only syncs with a
// maximum age have one.
type SyncAge struct {
	Name        string
	Age, MaxAge time.Duration
	// Shapes holds the sorted texts of the shapes that the sync manages.
	Shapes []string
}

// IsTooOld reports whether the sync has exceeded its maximum age, so that queries that depend on it must
// fail.
func (s SyncAge) IsTooOld() bool { return s.Age > s.MaxAge }

// hasRelation reports whether the sync manages any shape of typ#relation.
func (s SyncAge) hasRelation(typ, relation string) bool {
	prefix := typ + "#" + relation + "@"
	i, _ := slices.BinarySearch(s.Shapes, prefix)
	return i < len(s.Shapes) && strings.HasPrefix(s.Shapes[i], prefix)
}

// syncAgesIn returns the syncs in v that have a maximum age, filtered by isWanted. The value passed to
// isWanted has only Age and MaxAge set.
func (s *Service) syncAgesIn(v store.View, isWanted func(SyncAge) bool) []SyncAge {
	limits, lines, _ := bytes.Cut(managersOf(v), []byte{'\n'})
	if len(limits) == 0 {
		return nil
	}

	var ages []SyncAge
	now := s.now()
	for limit := range bytes.FieldsSeq(limits) {
		name, number, _ := bytes.Cut(limit, []byte{'='})
		maxAge, _ := strconv.ParseInt(string(number), 10, 64) // syncTable.managers wrote a valid number
		age := SyncAge{Age: time.Duration(now - completeAtIn(v, string(name))).Abs(), MaxAge: time.Duration(maxAge)}
		if isWanted(age) {
			age.Name = string(name)
			ages = append(ages, age)
		}
	}
	if len(ages) == 0 {
		return nil
	}

	shapes := map[string][]string{}
	for line := range strings.SplitSeq(string(lines), "\n") {
		shape, name, _ := strings.Cut(line, " ")
		shapes[name] = append(shapes[name], shape)
	}
	for i := range ages {
		ages[i].Shapes = shapes[ages[i].Name]
	}
	return ages
}

// oldSyncs returns the syncs that currently exceed their maximum age. It normally reads them from v. In the
// mode Exactly it reads the newest view instead, because v may predate the syncs' latest progress reports and
// releases.
func (tn *Tenant) oldSyncs(v store.View, mode ConsistencyMode) []SyncAge {
	if mode == Exactly {
		if newest, err := tn.log.Store().View(tn.name.stored, 0); err == nil {
			v = newest
		}
	}
	return tn.service.syncAgesIn(v, SyncAge.IsTooOld)
}

// requireUnused returns a "sync is too old" error if the permission depends on a relation that the sync
// manages. g is the schema.
func (s SyncAge) requireUnused(g *graph.Graph, typ, permission string) error {
	if !g.DependsOnAny(typ, permission, s.hasRelation) {
		return nil
	}
	return &Error{
		Reason:   apierr.SyncStale,
		Metadata: map[string]string{"sync": s.Name},
		Message:  fmt.Sprintf("%s#%s depends on the sync %q, which is %v old and has a max_age of %v", typ, permission, s.Name, s.Age.Round(time.Second), s.MaxAge),
		Fix:      fmt.Sprintf(`repair the fault that "pemba sync list" shows; in an emergency, "pemba sync release %s" lifts the limit`, s.Name),
	}
}
