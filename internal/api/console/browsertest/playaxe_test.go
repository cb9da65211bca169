package browsertest

import "testing"

func TestPlay_IsAccessible(t *testing.T) {
	p := open(t, play(t), 1280)
	p.await(".state", "All 3 assertions hold")
	p.accessible()
	p.replace(tuplesPane, "user:ann", "user:ada")
	p.await(".mistakes", "denied, not allowed")
	p.accessible()
	p.click(".mistakes a")
	p.await(".remedies button", "Change")
	p.accessible()
	p.isTrue(`history.back() === undefined`)
	p.await(".mistakes", "denied, not allowed")
	p.replace(schemaPane, "permission manage", "permission")
	p.await(".mistakes", "Schema, line 7")
	p.accessible()
	p.replace(schemaPane, "definition user", "# definition user")
	p.isTrue(`(window.fetch = () => Promise.reject()) !== undefined`)
	p.replace(tuplesPane, "user:ada", "")
	p.await(".notice", "The node does not answer")
	p.accessible()
}
