package cluster

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

// oldLevel is the current feature level. newLevel exists only in these tests.
const oldLevel, newLevel = store.FeatureLevel, store.FeatureLevel + 1

// newLevelActor marks the writes that simulate a feature of newLevel.
const newLevelActor = "new level"

var operatorAnn = commitlog.Actor{Name: "ann", Address: "10.0.0.1"}

func newLevelWrite() store.Command {
	c := write(1)
	c.Actor = newLevelActor
	return c
}

// setVersion makes a node behave like a version of pemba that supports oldLevel or newLevel.
func setVersion(c *Config, level int) {
	c.level = level
	c.requiredLevel = func(command *store.Command) int {
		if command.Actor == newLevelActor {
			return newLevel
		}
		return command.RequiredLevel()
	}
}

func atOldLevel(c *Config) { setVersion(c, oldLevel) }

func TestLevel_RisesWithTheLastMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, atOldLevel)
		for i, id := range ids {
			if got := l.nodes[id].FeatureLevel(); got != oldLevel {
				t.Errorf("level %d with %d members of the new level", got, i)
			}
			for _, c := range []store.Command{withKind(200), newLevelWrite()} {
				if _, err := l.nodes[id].Propose(t.Context(), c); !errors.Is(err, ErrLevel) || !errors.Is(err, ErrNotProposed) {
					t.Errorf("got %v, want ErrLevel and ErrNotProposed", err)
				}
			}
			cfg := l.nodes[id].cfg
			l.kill(id)
			setVersion(&cfg, newLevel)
			l.start(t, cfg)
			l.awaitReady(t, id)
			<-time.After(10 * time.Second)
		}
		eventually(t, "the new level", func() bool { return l.nodes["n1"].FeatureLevel() == newLevel })
		if out, err := l.nodes["n1"].Propose(t.Context(), newLevelWrite()); err != nil || out.Code != store.OK {
			t.Errorf("got %v, %v; want OK", out, err)
		}
		old := l.config("n4", "n1")
		l.start(t, old)
		<-time.After(10 * time.Second)
		if stage := l.nodes["n4"].transport.Stage(); stage != Fresh {
			t.Errorf("a node of the old level is %s", stage)
		}
		l.kill("n4")
		back := l.nodes["n3"].cfg
		l.kill("n3")
		setVersion(&back, oldLevel)
		if _, err := Start(back); !errors.Is(err, store.ErrNewerVersion) {
			t.Errorf("a member with commands of the new level goes back to the old level: got %v, want %v", err, store.ErrNewerVersion)
		}
		l.end(t)
	})
}

// While the level is held, all members can go back to the previous version.
func TestLevel_IsHeldUntilItIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, atOldLevel)
		restart := func(id string, level int) {
			cfg := l.nodes[id].cfg
			l.kill(id)
			setVersion(&cfg, level)
			l.start(t, cfg)
			l.awaitReady(t, id)
			<-time.After(10 * time.Second)
		}
		for i, id := range ids {
			restart(id, newLevel)
			if i > 0 {
				continue
			}
			if level, err := l.nodes[id].HoldLevel(t.Context(), operatorAnn, true); level != oldLevel || err != nil {
				t.Fatalf("hold: got level %d, %v; want the old level", level, err)
			}
		}
		for _, id := range ids {
			if s := l.nodes[id].Status(); s.Level != oldLevel || !s.LevelHeld {
				t.Errorf("%s: got level %d and held %v, want the old level and true", id, s.Level, s.LevelHeld)
			}
			if _, err := l.nodes[id].Propose(t.Context(), newLevelWrite()); !errors.Is(err, ErrLevel) {
				t.Errorf("%s: got %v, want ErrLevel", id, err)
			}
		}
		restart("n2", oldLevel)
		restart("n2", newLevel)
		if level, err := l.nodes["n3"].HoldLevel(t.Context(), operatorAnn, false); level != oldLevel || err != nil {
			t.Fatalf("release: got level %d, %v; want the old level", level, err)
		}
		eventually(t, "the new level", func() bool { return l.nodes["n1"].FeatureLevel() == newLevel && !l.nodes["n1"].Status().LevelHeld })
		l.end(t)
	})
}

// A single node uses its own feature level, so nodes that join later must
// support it.
func TestLevel_StandaloneLevelIsKeptWhenOthersMayJoin(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		cfg := l.config("n1")
		setVersion(&cfg, newLevel)
		alone, err := Open(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		if out, err := alone.Propose(t.Context(), newLevelWrite()); err != nil || out.Code != store.OK {
			t.Errorf("got %v, %v; want OK", out, err)
		}
		var rejected *RejectedError
		if _, err := alone.HoldLevel(t.Context(), operatorAnn, true); !errors.As(err, &rejected) {
			t.Errorf("it holds its level: %v", err)
		}
		if err := alone.Close(); err != nil {
			t.Fatal(err)
		}
		l.start(t, cfg)
		l.awaitReady(t, "n1")
		if got := l.nodes["n1"].FeatureLevel(); got != newLevel {
			t.Errorf("others may join a cluster of level %d", got)
		}
	})
}

// A held feature level stays in effect while a member runs standalone, because members of the
// previous version may join it again.
func TestLevel_IsHeldWhileANodeIsAlone(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		cfg := l.config("n1")
		l.start(t, cfg)
		l.awaitReady(t, "n1")
		if level, err := l.nodes["n1"].HoldLevel(t.Context(), operatorAnn, true); level != oldLevel || err != nil {
			t.Fatalf("hold: got level %d, %v; want the old level", level, err)
		}
		l.kill("n1")
		setVersion(&cfg, newLevel)
		alone, err := Open(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := alone.Propose(t.Context(), newLevelWrite()); !errors.Is(err, ErrLevel) {
			t.Errorf("got %v, want ErrLevel", err)
		}
		if level, err := alone.HoldLevel(t.Context(), operatorAnn, false); level != newLevel || err != nil {
			t.Errorf("release: got level %d, %v; want the new level", level, err)
		}
		if err := alone.Close(); err != nil {
			t.Fatal(err)
		}
		l.start(t, cfg)
		l.awaitReady(t, "n1")
	})
}

// A member is downgraded while it is down, and the feature level then rises. It must stop when
// it comes back.
func TestLevel_StopsAMemberThatIsDowngradedTooLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, func(c *Config) {
			if c.NodeID != "n1" {
				setVersion(c, newLevel)
			}
		})
		if _, err := l.nodes["n2"].HoldLevel(t.Context(), operatorAnn, true); err != nil {
			t.Fatal(err)
		}
		cfg := l.nodes["n1"].cfg
		l.kill("n1")
		setVersion(&cfg, newLevel)
		l.start(t, cfg)
		l.awaitReady(t, ids...)
		<-time.After(10 * time.Second)
		l.kill("n1")
		if _, err := l.nodes[l.leaderOf(t, "n2", "n3")].HoldLevel(t.Context(), operatorAnn, false); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the new level", func() bool { return l.nodes["n2"].FeatureLevel() == newLevel })
		setVersion(&cfg, oldLevel)
		l.start(t, cfg)
		<-time.After(10 * time.Second)
		if err := l.nodes["n1"].Err(); !errors.Is(err, ErrTooOld) {
			t.Errorf("got %v, want %v", err, ErrTooOld)
		}
		l.kill("n1")
		l.end(t)
	})
}
