package catalogue

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// digestOfData is the digest of the files in data. If you change them, increase
// Number: otherwise existing clusters never get the change.
const digestOfData = "f46183349fe4071b15a064de56ad096bb34e0098f214b07ea4ce0d52110d0449"

func TestNumber_IsIncreasedWithEveryChange(t *testing.T) {
	if got := digestOf(shippedSections()); got != digestOfData {
		t.Errorf("the built-in catalogue has changed: increase Number and set digestOfData to %s", got)
	}
}

func TestNumberOf_KnowsBuiltInCatalogues(t *testing.T) {
	source := ShippedSource()
	if n := numberOf(source); n != Number || Shipped().Number() != Number {
		t.Errorf("number %d", n)
	}
	// Later catalogues have more sections, and these permissions.
	later := strings.NewReplacer("audit-trails\tevents\taudit\tlist\n", "", " -audit-trails.events.list", "", " audit-trails.events.list", "",
		" iam.*.listOperations", "")
	first := []byte(later.Replace(fmt.Sprintf("%s\n%s", firstLine, sectionsOf("kinds", "verbs", "roles", "grants"))))
	if n := numberOf(first); n != 1 {
		t.Errorf("the first catalogue has number %d", n)
	}
	for name, s := range map[string][]byte{
		"edited": bytes.Replace(source, []byte("viewer"), []byte("viewed"), 1), "empty": nil, "edited without a mark": append(first, '\n'),
		"a mark only": []byte(firstLine + "\n" + markPrefix + "9\n"), "wrong digest": []byte(firstLine + "\n" + markPrefix + "9 00\n[kinds]\n"),
	} {
		if n := numberOf(s); n != 0 {
			t.Errorf("%s: number %d", name, n)
		}
	}
}

// An update keeps roles and permissions that are in use, exactly as they were.
func TestUpdate_KeepsWhatIsUsed(t *testing.T) {
	text := string(ShippedSource())
	text = strings.Replace(text, "[roles]\n", "[roles]\nold.role\tcompute.viewer\tresource-manager.folder compute.gone\t-\tan old role\n", 1)
	text = strings.Replace(text, "[grants]\n", "[grants]\nold.role\told.things.use compute.disks.use\n", 1)
	text = strings.Replace(text, "[verbs]\n", "[verbs]\nold\tthings\tedit\tuse get\n", 1)
	text = strings.Replace(text, "[kinds]\n", "[kinds]\ncompute.gone\tcompute.gones\tresource-manager.folder\n", 1)
	text = strings.Replace(text, "[verbs]\n", "[verbs]\ncompute\tgones\taudit\tget list listOperations listAccessBindings\n"+
		"compute\tgones\tedit\tcreate update delete use\ncompute\tgones\tadmin\tupdateAccessBindings\n", 1)
	old, err := Parse([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	if old.Number() != 0 {
		t.Error("an edited catalogue counts as built in")
	}
	if same := old.Update(nil, nil); !bytes.Equal(same, ShippedSource()) {
		t.Error("without anything in use, the update is not the built-in catalogue")
	}
	next, err := Parse(old.Update([]string{"old.role", "viewer"}, []string{"old.things.get"}))
	if err != nil {
		t.Fatal(err)
	}
	was, _ := old.Role("old.role")
	is, ok := next.Role("old.role")
	if !ok || !slices.Equal(is.Permissions, was.Permissions) || !slices.Equal(is.Kinds, []string{"resource-manager.folder"}) || next.Number() != Number {
		t.Errorf("%+v, was %+v, number %d", is, was, next.Number())
	}
	if admin, _ := next.Role("admin"); !next.HasPermission("old.things.get") || admin.Has("old.things.get") {
		t.Error("a permission that is kept reaches other roles, or is lost")
	}
}

func TestComplete_AddsWhatIsMissing(t *testing.T) {
	const own = firstLine + "\n[kinds]\n[verbs]\niam\troles\tread\tget\n[roles]\nmine\t-\t*\t-\tours\n[grants]\nmine\tiam.roles.*\n"
	source, err := Complete([]byte(own), []string{"resource-manager.cloud"}, []string{"iam.roles.get", "iam.roles.create"})
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(source), "\n") - strings.Count(own, "\n"); n != 2 || !strings.Contains(string(source), "[verbs]\niam\troles\tapart\tcreate\n") {
		t.Errorf("%d lines are new:\n%s", n, source)
	}
}

func TestDiff_NamesWhatHasChanged(t *testing.T) {
	text := strings.Replace(string(ShippedSource()), "[roles]\n", "[roles]\nold.role\t-\t*\t-\tan old role\n", 1)
	old, err := Parse([]byte(strings.Replace(text, "[grants]\n", "[grants]\nold.role\tcompute.disks.use\n", 1)))
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"- role old.role grants compute.disks.use", "- role old.role on any resource"}
	if got := old.Diff(Shipped()); !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
	if got := Shipped().Diff(Shipped()); got != nil {
		t.Errorf("%q", got)
	}
}
