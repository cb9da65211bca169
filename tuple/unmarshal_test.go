package tuple

import (
	"encoding/json"
	"testing"
)

func TestTuple_UnmarshalJSONKeepsCaveatAndExpiryOrFails(t *testing.T) {
	const (
		key    = "doc:a#viewer@user:ann"
		expiry = "[expiration:2099-01-01T00:00:00Z]"
		fails  = ""
	)
	for fields, want := range map[string]string{
		`"caveat": null, "expireTime": null`:                        key,
		`"expireTime": "2099-01-01T00:00:00Z"`:                      key + expiry,
		`"expire_time": "2099-01-01T01:00:00+01:00"`:                key + expiry,
		`"expire_time": "2099-01-01T00:00:00Z", "expireTime": null`: key + expiry,
		`"caveat": {"name": "c", "contextJson": ""}`:                key + "[c]",
		`"caveat": {"name": "c", "contextJson": "{\"a\": 1}"}`:      key + `[c:{"a":1}]`,
		`"caveat": {"name": "c", "context_json": "{\"a\": 1}"}`:     key + `[c:{"a":1}]`,
		`"Caveat": "c", "Context": "{\"a\":1}"`:                     key + `[c:{"a":1}]`,
		`"expireTime": ""`:                                          fails,
		`"expireTime": 4070908800`:                                  fails,
		`"expireTime": {"seconds": 4070908800}`:                     fails,
		`"expiresAt": "2099-01-01T00:00:00Z"`:                       fails,
		`"Expires": 4070908800000000000`:                            fails,
		`"caveat": {}`:                                              fails,
		`"caveat": ["c"]`:                                           fails,
		`"caveat": {"name": "c", "context": {"a": 1}}`:              fails,
		`"caveat": {"name": "c", "contextJson": "5"}`:               fails,
	} {
		text := `{"object": {"type": "doc", "id": "a"}, "relation": "viewer", "subject": {"type": "user", "id": "ann", "relation": ""}, ` + fields + "}"
		got := Tuple{Caveat: "stale"}
		err := json.Unmarshal([]byte(text), &got)
		if (err != nil) != (want == fails) || (err == nil && got.String() != want) {
			t.Errorf("%s: got %s, %v; want %q", fields, got, err, want)
		}
		if err != nil {
			continue
		}
		var again Tuple
		if encoded, err := json.Marshal(got); err != nil || json.Unmarshal(encoded, &again) != nil || again != got {
			t.Errorf("%s is encoded as %s and decoded as %s, %v", got, encoded, again, err)
		}
	}
}
