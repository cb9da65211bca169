//go:build external

package clients

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

// startSingle starts a cluster of one node. Its admin has the given key.
func startSingle(t *testing.T, key string, args ...string) *cluster {
	node := process.StartNode(t, process.Pemba(t, append([]string{"serve"}, args...)...))
	c := &cluster{addrs: []string{node.AwaitReady()}, key: key}
	c.admin = c.dial(c.addrs...)
	t.Cleanup(func() { c.admin.Close() })
	return c
}

// forEachClient runs a subtest for each client. The subtests mostly wait, so they all run concurrently,
// regardless of the number of CPUs.
func forEachClient(t *testing.T, run func(t *testing.T, name string)) {
	var running sync.WaitGroup
	for _, name := range clients {
		running.Go(func() { t.Run(name, func(t *testing.T) { run(t, name) }) })
	}
	running.Wait()
}

// TestCallers tests the client features that require a node with API keys and a decision log.
func TestCallers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	keyLine := func(name, options string) string {
		return fmt.Sprintf("%s %x %s\n", name, sha256.Sum256([]byte("pk1_"+name)), options)
	}
	keys := keyLine("admin", "") + keyLine("first", "") + keyLine("second", "")
	for _, name := range clients {
		keys += keyLine("slow"+strings.ToLower(name), "rate-limit=2") + keyLine("expiring"+strings.ToLower(name), "")
	}
	keysFile := harness.WriteFile(t, filepath.Join(dir, "keys"), keys)

	var mu sync.Mutex // guards keys and their file
	removeKey := func(name string) {
		mu.Lock()
		defer mu.Unlock()
		keys = strings.Replace(keys, keyLine(name, ""), "", 1)
		harness.NoError(t, os.Rename(harness.WriteFile(t, keysFile+".new", keys), keysFile))
	}

	decisions := filepath.Join(dir, "decisions")
	c := startSingle(t, "pk1_admin", "--data-dir", filepath.Join(dir, "data"), "--keys-file", keysFile, "--decision-log", decisions)

	forEachClient(t, func(t *testing.T, name string) {
		s := startSession(t, c, name)
		s.reset(t)
		s.store("document:plan#viewer@user:ann")

		// wantLogged fails the test unless the decision on a document is logged with the given text.
		wantLogged := func(document, want string) {
			t.Helper()
			harness.Eventually(t, "the decision on "+document+" is logged", func() bool {
				for line := range strings.Lines(harness.ReadFile(t, decisions)) {
					if strings.HasSuffix(line, "\n") && strings.Contains(line, `"`+s.tenant+`"`) && strings.Contains(line, "document:"+document+`"`) {
						if !strings.Contains(line, want) {
							t.Errorf("got the line %s, want one with %s", line, want)
						}
						return true
					}
				}
				return false
			})
		}

		// The client calls its key function for every request.
		keyFile := filepath.Join(t.TempDir(), "key")
		s.connectWith(120, "@"+keyFile)
		for _, key := range []string{"first", "second"} {
			harness.WriteFile(t, keyFile, "pk1_"+key)
			s.want("check "+key+"-document view ann", "denied false")
			wantLogged(key+"-document", `"`+key+`"`)
		}

		harness.WriteFile(t, keyFile, "")
		if got := s.roundTrip("check plan view ann"); got != "error" && got != "refused" {
			t.Errorf("got %q without a key, want an error of the client itself", got)
		}
		harness.WriteFile(t, keyFile, "pk1_first")

		// A watch survives the removal of its key. The node ends the stream when it reloads its keys, and the
		// client resumes the watch with its new key.
		expiring := "expiring" + strings.ToLower(name)
		harness.WriteFile(t, keyFile, "pk1_"+expiring)
		start := s.change("touch", "document:watched#viewer@user:ben")
		s.change("delete", "document:watched#viewer@user:ben")
		s.send("watch " + start + " 2")
		harness.Eventually(t, "the watch delivers a change", func() bool { return strings.Contains(s.proxy.Responses(), "watched") })

		harness.WriteFile(t, keyFile, "pk1_first")
		s.proxy.TakeRequests()
		removeKey(expiring)
		var requests string
		harness.Eventually(t, "the watch is opened again", func() bool {
			requests += s.proxy.TakeRequests()
			return tokenPattern.MatchString(requests)
		})

		s.change("touch", "document:watched#viewer@user:ben")
		s.wantResult("the watch", "+0 -1, +1 -0")

		// Concurrent calls keep their own headers.
		documents := strings.Fields("a b c d e f g h i j")
		s.want("tagged ann "+strings.Join(documents, " "), strings.Repeat(", false", len(documents))[2:])
		for _, document := range documents {
			wantLogged(document, `"req-`+document+`"`)
		}

		const traceID = "4bf92f3577b34da6a3ce929d0e0e4736"
		s.want("traced 00-"+traceID+"-00f067aa0ba902b7-01 traced ann", "false")
		wantLogged("traced", traceID)

		// These calls exceed the key's rate limit several times over.
		slowKey := "pk1_slow" + strings.ToLower(name)
		s.connectWith(120, slowKey)
		for i := range 2 {
			s.want("check plan view ann", "allowed true")
			s.want(fmt.Sprint("write create plan user", i), "+1 -0 TOKEN")
			s.want("objects ann", "plan")
			s.want("purge none", "-0 TOKEN")
		}

		// The batch exhausts the key's rate limit for minutes, which is longer than the next call can wait.
		s.want("many ann 1000", "1000 0 TOKEN")
		s.connectWith(30, slowKey)
		s.want("write create plan ben", "error RATE_LIMIT_EXCEEDED")
	})
}

// TestLostWrites moves each client to a cluster that was restored from a backup, and so lacks the client's last write.
func TestLostWrites(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	old := startSingle(t, "", "--data-dir", filepath.Join(dir, "old"))
	reads := [][2]string{
		{"check plan view eve", "allowed true"}, {"batch eve plan/view", "true"}, {"objects eve", "plan"}, {"subjects plan", "eve=allowed"},
	}

	// Each client has several sessions: one that loses no write, one that only reads after the loss, and one
	// per read command that writes before it reads.
	sessions := map[string][]*session{}
	for _, name := range clients {
		for range 2 + len(reads) {
			s := startSession(t, old, name)
			s.reset(t)
			s.want("write create plan eve", "+1 -0 TOKEN")
			sessions[name] = append(sessions[name], s)
		}
	}

	archive, restoredDir := filepath.Join(dir, "backup"), filepath.Join(dir, "restored")
	process.Run(t, process.Pemba(t, "backup", "--addr", old.addrs[0], "--out", archive))
	process.Run(t, process.Pemba(t, "restore", archive, "--data-dir", restoredDir))
	restored := startSingle(t, "", "--data-dir", restoredDir)

	forEachClient(t, func(t *testing.T, name string) {
		const loss = "error " + string(client.ReasonClusterMismatch)
		for i, s := range sessions[name] {
			s.t = t
			if i > 0 {
				s.want("write delete plan eve", "+0 -1 TOKEN")
			}

			s.proxy.Redirect(restored.addrs...)
			read := reads[max(i-2, 0)]
			if i != 1 {
				s.want("write create menu ann", "+1 -0 TOKEN")
			}
			if i > 1 {
				// A node of the old cluster still accepts the token of the lost write. The client must not
				// take that as proof that the write survived.
				s.proxy.Redirect(old.addrs...)
				s.want(read[0], loss)
				s.proxy.Redirect(restored.addrs...)
				s.want("write create list ann", "+1 -0 TOKEN")
			}

			if i > 0 {
				s.want(read[0], loss)
			}
			s.want(read[0], read[1])

			token := s.want("write delete plan eve", "+0 -1 TOKEN")
			s.proxy.TakeRequests()
			s.want("check plan view eve", "denied false")
			if !strings.Contains(s.proxy.TakeRequests(), token) {
				t.Error("got a check without the token of the repeated write, want one with it")
			}
		}
	})
}
