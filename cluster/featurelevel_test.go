package cluster

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

// level2Actor marks the writes that stand for a new feature of level 2. That level exists only in
// these tests.
const level2Actor = "level 2"

var operatorAnn = commitlog.Actor{Name: "ann", Address: "10.0.0.1"}

func level2Write() store.Command {
	c := write(1)
	c.Actor = level2Actor
	return c
}

// setVersion makes a node behave like a version of pemba that supports level 1 or 2.
func setVersion(c *Config, level int) {
	c.level = level
	c.requiredLevel = func(command *store.Command) int {
		if command.Actor == level2Actor {
			return 2
		}
		return requiredLevel(command)
	}
}

func atLevel1(c *Config) { setVersion(c, 1) }

func TestLevel_RisesWithTheLastMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, atLevel1)
		for i, id := range ids {
			if got := l.nodes[id].FeatureLevel(); got != 1 {
				t.Errorf("level %d with %d members of level 2", got, i)
			}
			for _, c := range []store.Command{withKind(200), level2Write()} {
				if _, err := l.nodes[id].Propose(t.Context(), c); !errors.Is(err, ErrLevel) || !errors.Is(err, ErrNotProposed) {
					t.Errorf("got %v, want ErrLevel and ErrNotProposed", err)
				}
			}
			cfg := l.nodes[id].cfg
			l.kill(id)
			setVersion(&cfg, 2)
			l.start(t, cfg)
			l.awaitReady(t, id)
			<-time.After(10 * time.Second)
		}
		eventually(t, "level 2", func() bool { return l.nodes["n1"].FeatureLevel() == 2 })
		if out, err := l.nodes["n1"].Propose(t.Context(), level2Write()); err != nil || out.Code != store.OK {
			t.Errorf("got %v, %v; want OK", out, err)
		}
		old := l.config("n4", "n1")
		l.start(t, old)
		<-time.After(10 * time.Second)
		if stage := l.nodes["n4"].transport.Stage(); stage != Fresh {
			t.Errorf("a node of level 1 is %s", stage)
		}
		l.kill("n4")
		back := l.nodes["n3"].cfg
		l.kill("n3")
		setVersion(&back, 1)
		if _, err := Start(back); !errors.Is(err, store.ErrNewerVersion) {
			t.Errorf("a member with commands of level 2 goes back to level 1: got %v, want %v", err, store.ErrNewerVersion)
		}
		l.end(t)
	})
}

// While the level is held, all members can go back to the previous version.
func TestLevel_IsHeldUntilItIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, atLevel1)
		restart := func(id string, level int) {
			cfg := l.nodes[id].cfg
			l.kill(id)
			setVersion(&cfg, level)
			l.start(t, cfg)
			l.awaitReady(t, id)
			<-time.After(10 * time.Second)
		}
		for i, id := range ids {
			restart(id, 2)
			if i > 0 {
				continue
			}
			if level, err := l.nodes[id].HoldLevel(t.Context(), operatorAnn, true); level != 1 || err != nil {
				t.Fatalf("hold: got level %d, %v; want 1", level, err)
			}
		}
		for _, id := range ids {
			if s := l.nodes[id].Status(); s.Level != 1 || !s.LevelHeld {
				t.Errorf("%s: got level %d and held %v, want 1 and true", id, s.Level, s.LevelHeld)
			}
			if _, err := l.nodes[id].Propose(t.Context(), level2Write()); !errors.Is(err, ErrLevel) {
				t.Errorf("%s: got %v, want ErrLevel", id, err)
			}
		}
		restart("n2", 1)
		restart("n2", 2)
		if level, err := l.nodes["n3"].HoldLevel(t.Context(), operatorAnn, false); level != 1 || err != nil {
			t.Fatalf("release: got level %d, %v; want 1", level, err)
		}
		eventually(t, "level 2", func() bool { return l.nodes["n1"].FeatureLevel() == 2 && !l.nodes["n1"].Status().LevelHeld })
		l.end(t)
	})
}

// A single node uses its own feature level, so nodes that join later must
// support it.
func TestLevel_OfANodeAloneHoldsWhenOthersMayJoin(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		cfg := l.config("n1")
		setVersion(&cfg, 2)
		alone, err := Open(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		if out, err := alone.Propose(t.Context(), level2Write()); err != nil || out.Code != store.OK {
			t.Errorf("got %v, %v; want OK", out, err)
		}
		var refused *RefusedError
		if _, err := alone.HoldLevel(t.Context(), operatorAnn, true); !errors.As(err, &refused) {
			t.Errorf("it holds its level: %v", err)
		}
		if err := alone.Close(); err != nil {
			t.Fatal(err)
		}
		l.start(t, cfg)
		l.awaitReady(t, "n1")
		if got := l.nodes["n1"].FeatureLevel(); got != 2 {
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
		if level, err := l.nodes["n1"].HoldLevel(t.Context(), operatorAnn, true); level != 1 || err != nil {
			t.Fatalf("hold: got level %d, %v; want 1", level, err)
		}
		l.kill("n1")
		setVersion(&cfg, 2)
		alone, err := Open(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := alone.Propose(t.Context(), level2Write()); !errors.Is(err, ErrLevel) {
			t.Errorf("got %v, want ErrLevel", err)
		}
		if level, err := alone.HoldLevel(t.Context(), operatorAnn, false); level != 2 || err != nil {
			t.Errorf("release: got level %d, %v; want 2", level, err)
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
func TestLevel_EndsAMemberThatGoesBackTooLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, func(c *Config) {
			if c.NodeID != "n1" {
				setVersion(c, 2)
			}
		})
		if _, err := l.nodes["n2"].HoldLevel(t.Context(), operatorAnn, true); err != nil {
			t.Fatal(err)
		}
		cfg := l.nodes["n1"].cfg
		l.kill("n1")
		setVersion(&cfg, 2)
		l.start(t, cfg)
		l.awaitReady(t, ids...)
		<-time.After(10 * time.Second)
		l.kill("n1")
		if _, err := l.nodes[l.leaderOf(t, "n2", "n3")].HoldLevel(t.Context(), operatorAnn, false); err != nil {
			t.Fatal(err)
		}
		eventually(t, "level 2", func() bool { return l.nodes["n2"].FeatureLevel() == 2 })
		setVersion(&cfg, 1)
		l.start(t, cfg)
		<-time.After(10 * time.Second)
		if err := l.nodes["n1"].Err(); !errors.Is(err, ErrTooOld) {
			t.Errorf("got %v, want %v", err, ErrTooOld)
		}
		l.kill("n1")
		l.end(t)
	})
}
