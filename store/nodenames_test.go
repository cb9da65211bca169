package store

import "testing"

func TestNodeNames_AgreeWithNodeName(t *testing.T) {
	v := must[View](t)(filled(t, 3000).View("default", 0))
	for _, n := range []int{0, 1, lookupBatch, 3*lookupBatch + 1} {
		var nodes []ObjectID
		for i := range n {
			nodes = append(nodes, ObjectID(1+i*i%int(v.g.nodes.len())))
		}
		ids := make([]string, n)
		v.ObjectNames(nodes, ids)
		for i := range nodes {
			if _, want := v.ObjectName(nodes[i]); ids[i] != want {
				t.Errorf("node %d has the name %q, want %q", nodes[i], ids[i], want)
			}
		}
	}
}
