package authz

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/store"
)

// A slowSchema generates the same schemas as reservedSchema, but blocks on one that has the role "slow".
type slowSchema struct {
	begun, release chan struct{}
}

func (s slowSchema) schema(v ReservedView) (string, error) {
	text, err := reservedSchema(v)
	if strings.Contains(text, "slow") {
		s.begun <- struct{}{}
		<-s.release
	}
	return text, err
}

// followed returns a reserved tenant with the roles viewer and editor. Follow is running, and has
// compiled that schema.
func followed(t *testing.T) (*world, *ReservedTenant, slowSchema) {
	t.Helper()
	w, slow := newWorld(t), slowSchema{make(chan struct{}), make(chan struct{})}
	l := w.ReservedTenant("_test", slow.schema)
	if err := l.Create(t.Context(), ann); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); l.Follow(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	commit(t, l, ReservedWrite{At: reservedView(t, l), WriteSchema: true, Records: []RecordUpdate{{Key: "roles", Value: []byte("viewer editor")}}})
	written := reservedView(t, l).Revision()
	for m := l.compiled.Load(); m == nil || m.revision < written; m = l.compiled.Load() {
		<-time.After(time.Millisecond)
	}
	return w, l, slow
}

func (rt *ReservedTenant) writeRoles(t *testing.T, roles string) {
	t.Helper()
	commit(t, rt, ReservedWrite{At: reservedView(t, rt), WriteSchema: true, Records: []RecordUpdate{{Key: "roles", Value: []byte(roles)}}})
}

func TestFollow_CompilesBeforeTheFirstQuery(t *testing.T) {
	_, l, slow := followed(t)
	l.writeRoles(t, "slow")
	<-slow.begun
	slow.release <- struct{}{}
	if at, err := l.View(t.Context(), Consistency{Mode: Latest}); err != nil || at.decide(t, "slow", "user:bob") != "denied" {
		t.Error(err)
	}
}

func TestFollow_AnyUsesTheOldViewWhileCompiling(t *testing.T) {
	_, l, slow := followed(t)
	before := reservedView(t, l)
	commit(t, l, ReservedWrite{At: before, Updates: updates(t, Create, "thing:a#r.viewer@user:ann")})
	before = reservedView(t, l)
	l.writeRoles(t, "viewer slow")
	<-slow.begun
	at := reservedView(t, l)
	if at.Revision() >= l.tenant.log.Store().Revision() || at.Revision() < before.Revision() || at.decide(t, "viewer", "user:ann") != "allowed" {
		t.Errorf("revision %d of %d", at.Revision(), l.tenant.log.Store().Revision())
	}
	for _, c := range []Consistency{{Mode: Latest}, {Mode: AtLeast, Token: at.Token}} {
		hurry, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		if _, err := l.View(hurry, c); err == nil || reasonOf(t, err) != "DEADLINE_EXCEEDED" {
			t.Errorf("level %d does not wait: %v", c.Mode, err)
		}
		cancel()
	}
	slow.release <- struct{}{}
	newest, err := l.View(t.Context(), Consistency{Mode: Latest})
	if err != nil || newest.decide(t, "slow", "user:ann") != "denied" {
		t.Fatal(err)
	}
	if at := reservedView(t, l); at.Revision() < newest.Revision() {
		t.Errorf("%d after %d", at.Revision(), newest.Revision())
	}
}

func TestFollow_AnyWaitsWhereTheViewBeforeIsTooOld(t *testing.T) {
	w, l, slow := followed(t)
	w.opts.MaxStaleness = time.Nanosecond
	l.writeRoles(t, "viewer slow")
	<-slow.begun
	hurry, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if _, err := l.View(hurry, Consistency{}); err == nil || reasonOf(t, err) != "DEADLINE_EXCEEDED" {
		t.Error(err)
	}
	slow.release <- struct{}{}
}

// The older view is no substitute if its own schema is not compiled either, as when two schemas
// arrive together.
func TestViewBefore_NeedsACompiledSchema(t *testing.T) {
	_, l, slow := followed(t)
	l.writeRoles(t, "viewer slow")
	<-slow.begun
	v, err := l.tenant.log.Store().View(l.tenant.name.stored, 0)
	if err != nil {
		t.Fatal(err)
	}
	before, ok := l.viewBefore(v)
	if !ok {
		t.Fatal("no view before")
	}
	l.tenant.service.compiler.cache.inUse.Clear()
	if _, ok := l.viewBefore(v); ok {
		t.Errorf("the schema at %d is not ready", before.Revision())
	}
	slow.release <- struct{}{}
}

// viewBefore may return an older view only if Follow's last observation is from before the new schema.
func TestViewBefore_IsNotOlderThanTheCompiledView(t *testing.T) {
	w := newWorld(t)
	l := newReservedTenant(t, w)
	reservedView(t, l)
	old, err := l.tenant.log.Store().View(l.tenant.name.stored, 0)
	if err != nil {
		t.Fatal(err)
	}
	l.writeRoles(t, "viewer")
	v, err := l.tenant.log.Store().View(l.tenant.name.stored, 0)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		mark *compiledView
		ok   bool
	}{
		"nobody follows":      {nil, false},
		"it looked before":    {&compiledView{v.Incarnation(), old.Revision(), time.Now(), 0}, true},
		"it looked after":     {&compiledView{v.Incarnation(), v.Revision(), time.Now(), 0}, false},
		"it looked long ago":  {&compiledView{v.Incarnation(), old.Revision(), time.Now().Add(-w.opts.MaxStaleness), 0}, false},
		"it was out of touch": {&compiledView{v.Incarnation(), old.Revision(), time.Now(), w.opts.MaxStaleness}, false},
		"of another life":     {&compiledView{v.Incarnation() + 1, old.Revision(), time.Now(), 0}, false},
	} {
		l.compiled.Store(c.mark)
		if _, ok := l.viewBefore(v); ok != c.ok {
			t.Errorf("%s: %v", name, ok)
		}
	}
	// Once the new schema is compiled, the older view is not needed, even if it was used more recently.
	l.compiled.Store(&compiledView{v.Incarnation(), old.Revision(), time.Now(), 0})
	for _, view := range []store.View{v, old} {
		if _, _, err := l.tenant.graphOf(t.Context(), view); err != nil {
			t.Fatal(err)
		}
	}
	if _, ok := l.viewBefore(v); ok {
		t.Error("it goes back")
	}
}
