package cluster

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/store"
)

// describeFiles returns the mode, the time of the last change and the content of everything in dir.
func describeFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		var content []byte
		if !e.IsDir() {
			content, err = os.ReadFile(path)
		}
		files[path] = fmt.Sprintf("%v %v %x", info.Mode(), info.ModTime(), sha256.Sum256(content))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestDataDir_OfAnotherFormatIsRefusedUntouched(t *testing.T) {
	for format, want := range map[int]error{identityFormat - 1: store.ErrOlderVersion, identityFormat + 1: store.ErrNewerVersion} {
		cfg := testConfig(fastDir(t))
		n := open(t, cfg)
		propose(t, n, write(1))
		closed(t, n)
		name := filepath.Join(cfg.DataDir, "node.json")
		field := func(format int) []byte { return fmt.Appendf(nil, `"format": %d`, format) }
		text := bytes.Replace(must(os.ReadFile(name)), field(identityFormat), field(format), 1)
		// A copy of a directory may lack LOCK, and an interrupted restore leaves stagingDir.
		err := errors.Join(os.WriteFile(name, text, 0o600), os.Remove(filepath.Join(cfg.DataDir, "LOCK")),
			os.Mkdir(filepath.Join(cfg.DataDir, stagingDir), 0o700))
		if err != nil {
			t.Fatal(err)
		}
		before := describeFiles(t, cfg.DataDir)

		_, openErr := Open(t.Context(), cfg)
		_, recoverErr := Recover(cfg)
		for call, err := range map[string]error{"Open": openErr, "Recover": recoverErr, "removeInterrupted": removeInterrupted(cfg.DataDir)} {
			if !errors.Is(err, want) {
				t.Errorf("format %d: %s returned %v, want %v", format, call, err, want)
			}
		}
		if _, err := Restore(cfg, nil); !errors.Is(err, ErrNotEmpty) {
			t.Errorf("format %d: Restore returned %v, want %v", format, err, ErrNotEmpty)
		}
		if errors.Is(want, store.ErrOlderVersion) && !strings.Contains(fmt.Sprint(openErr), "pemba tuple export") {
			t.Errorf("the error does not say how to move the data: %v", openErr)
		}
		if diff := cmp.Diff(before, describeFiles(t, cfg.DataDir)); diff != "" {
			t.Errorf("format %d: the directory has changed (-before +after):\n%s", format, diff)
		}
	}
}

// An operator who edits the format in node.json must get the same advice, and not a panic.
func TestOpen_RefusesALogOfAnEarlierFormat(t *testing.T) {
	cfg, path, _, _ := dirWithoutSnapshot(t)
	b := must(openBolt(path))
	entry := store.Entry{Commands: []store.Command{write(9)}}
	data := entry.Append(nil)
	// The first byte of an entry is its format version.
	data[0]--
	e := &raft.Log{Index: must(b.LastIndex()) + 1, Term: 9, Type: raft.LogCommand, Data: data, Extensions: checksumOf(raft.LogCommand, data)}
	if err := errors.Join(b.StoreLogs(withChecksums([]*raft.Log{e})), b.SetUint64([]byte("CurrentTerm"), 9), b.Close()); err != nil {
		t.Fatal(err)
	}
	_, openErr := Open(t.Context(), cfg)
	_, recoverErr := Recover(cfg)
	for call, err := range map[string]error{"Open": openErr, "Recover": recoverErr} {
		if !errors.Is(err, store.ErrOlderVersion) || strings.Contains(err.Error(), "corrupt") {
			t.Errorf("%s returned %v, want an error that blames the version", call, err)
		}
	}
}

func TestPort_RefusesCallersOfAnotherProtocol(t *testing.T) {
	for name, c := range map[string]struct {
		first  byte
		want   error
		advice string
	}{
		"Raft of the first protocol":         {connRaft, store.ErrOlderVersion, "pemba tuple export"},
		"node service of the first protocol": {connNode, store.ErrOlderVersion, "pemba tuple export"},
		"a later protocol":                   {member.Protocol + 1, store.ErrNewerVersion, "use that version"},
	} {
		var log bytes.Buffer
		p := &port{log: slog.New(slog.NewTextHandler(&log, nil))}
		for range 2 {
			caller, conn := net.Pipe()
			answer := make(chan []byte)
			go func() {
				_, _ = caller.Write([]byte{c.first})
				all, _ := io.ReadAll(caller)
				answer <- all
			}()
			if _, err := p.acceptHandshake(conn); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
			conn.Close()
			if got, want := <-answer, []byte{member.Protocol}; !bytes.Equal(got, want) {
				t.Errorf("%s: the answer is %v, want %v", name, got, want)
			}
		}
		if got := strings.Count(log.String(), c.advice); got != 1 {
			t.Errorf("%s: the log has %q %d times, want once:\n%s", name, c.advice, got, &log)
		}
	}
}

func TestPort_ReportsTheProtocolOfTheOtherNode(t *testing.T) {
	for version, want := range map[byte]error{member.Protocol - 1: store.ErrOlderVersion, member.Protocol + 1: store.ErrNewerVersion} {
		conn, other := net.Pipe()
		go func() {
			defer other.Close()
			_, _ = io.ReadFull(other, make([]byte, 2))
			_, _ = other.Write([]byte{version})
		}()
		if err := new(port).sendHandshake(conn, connNode); !errors.Is(err, want) {
			t.Errorf("protocol %d: got %v, want %v", version, err, want)
		}
		conn.Close()
	}
}

// oldDiscovery finds a node of the first protocol at every address.
type oldDiscovery struct{}

func (oldDiscovery) Discover(context.Context, string) ([]NodeInfo, error) {
	return nil, member.CheckProtocol(1)
}

func TestAddNode_SaysThatTheNodeHasAnotherProtocol(t *testing.T) {
	n := &Node{cfg: Config{Peers: &labPeers{}, Discovery: oldDiscovery{}}}
	_, err := n.AddNode(t.Context(), "old:50051")
	if want := store.ErrOlderVersion.Error(); !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
}
