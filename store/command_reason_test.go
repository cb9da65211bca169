package store

import "testing"

func TestCommand_ReasonIsEncodedButIsNoPartOfTheRequest(t *testing.T) {
	plain := Command{Kind: KindWrite, Tenant: "shop", Revokes: true}
	explained := plain
	explained.Reason = "ticket 42"
	decoded, err := DecodeEntry((&Entry{Commands: []Command{explained, plain}}).Append(nil))
	if err != nil {
		t.Fatal(err)
	}
	if got := decoded.Commands; got[0].Reason != explained.Reason || !got[0].Revokes || got[1].Reason != "" {
		t.Errorf("got %+v, want %+v and %+v", got, explained, plain)
	}
	if plain.bodyDigest() != explained.bodyDigest() {
		t.Error("got different digests, want a retry with another reason to be the same request")
	}
}

func TestCommand_CorrelationIDIsEncodedButIsNoPartOfTheRequest(t *testing.T) {
	plain := Command{Kind: KindWrite, Tenant: "shop"}
	for _, reason := range []string{"", "ticket 42"} {
		c := plain
		c.Reason = reason
		c.CorrelationID = "order-4711"
		decoded, err := DecodeEntry((&Entry{Commands: []Command{c, plain}}).Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		if got := decoded.Commands; got[0].CorrelationID != c.CorrelationID || got[0].Reason != reason || got[1].CorrelationID != "" {
			t.Errorf("got %+v, want %+v and %+v", got, c, plain)
		}
		if plain.bodyDigest() != c.bodyDigest() {
			t.Error("got different digests, want a retry with another correlation ID to be the same request")
		}
	}
}
