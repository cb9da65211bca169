package audit

import "strings"

// KeysChanged records a change of this node's keys file. Like refused calls, such records are only on
// this node, but they are never merged.
func (t *Trail) KeysChanged(change string) {
	if t == nil {
		return
	}
	r := &t.refusals
	r.mu.Lock()
	defer r.mu.Unlock()
	r.write(Record{Kind: KeysFile, Time: r.log.Now().UTC(), Node: r.node, Message: strings.ToValidUTF8(change[:min(len(change), maxMessage)], "")})
}
