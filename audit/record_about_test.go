package audit

import "testing"

func TestRecord_IsAboutObjectsAndSubjects(t *testing.T) {
	r := Record{Written: []string{"user:ann@example.com#manager@user:bob@example.com"},
		Deleted: []string{"doc:a#viewer@user:eve[2]#...", "doc:a#viewer@group:eng#member"}, Checks: []string{"folder:f#share@user:pia"}}
	for object, want := range map[string]bool{
		"user:ann@example.com": true, "user:bob@example.com": true, "user:ann": false, "user:bob": false, "example.com": false,
		"user:eve[2]": true, "user:eve": false, "doc:a": true, "group:eng": true, "group:en": false, "user:pia": true, "folder:f": true,
	} {
		if got := r.isAbout(object); got != want {
			t.Errorf("%s: %v", object, got)
		}
	}
}
