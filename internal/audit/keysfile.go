package audit

import "strings"

// KeysChanged records a change to this node's keys file. The record goes to the log of refused calls,
// which is local to this node. Unlike refused calls, equal changes are never merged into one record.
func (t *Trail) KeysChanged(change string) {
	if t == nil {
		return
	}
	r := &t.refusals
	r.mu.Lock()
	defer r.mu.Unlock()
	r.write(Record{Kind: KeysFile, Time: r.log.Now().UTC(), Node: r.node, Message: strings.ToValidUTF8(change[:min(len(change), maxMessage)], "")})
}
