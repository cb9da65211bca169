package audit

import "strings"

// KeysChanged records a change to this node's keys file. The record goes to the log of rejected calls, which
// is local to this node. Unlike rejected calls, identical changes are never merged into one record.
func (t *Trail) KeysChanged(change string) {
	if t != nil {
		t.calls.KeysChanged(change)
	}
}

// KeysChanged records a change to this node's keys file.
func (r *CallRecorder) KeysChanged(change string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	message := strings.ToValidUTF8(change[:min(len(change), maxMessage)], "")
	r.write(Record{Kind: KeysFile, Time: r.options.Now().UTC(), Node: r.options.Node, Message: message})
}
