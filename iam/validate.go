package iam

import (
	"fmt"
	"regexp"
	"unicode/utf8"
)

// These patterns and the limits below match Yandex Cloud's API.
var (
	namePattern       = regexp.MustCompile(`^[a-z]([-a-z0-9]{0,61}[a-z0-9])?$`)
	groupNamePattern  = regexp.MustCompile(`^[a-zA-Z]([-a-zA-Z0-9._]{0,61}[a-zA-Z0-9])?$`)
	labelKeyPattern   = regexp.MustCompile(`^[a-z][-_0-9a-z]{0,62}$`)
	labelValuePattern = regexp.MustCompile(`^[-_0-9a-z]{0,63}$`)
	idPattern         = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)
)

const (
	maxDescription = 256 // characters
	maxLabels      = 64
)

func checkName(name string) error {
	if namePattern.MatchString(name) {
		return nil
	}
	return invalid("name", name, "invalid name", "use 1 to 63 lowercase letters, digits and '-', beginning with a letter and not ending with '-'")
}

func checkDescription(text string) error {
	if n := utf8.RuneCountInString(text); n > maxDescription || !utf8.ValidString(text) {
		return invalid("description", "", fmt.Sprintf("the description has %d characters; the limit is %d", n, maxDescription), "shorten it")
	}
	return nil
}

func checkLabels(labels map[string]string) error {
	if len(labels) > maxLabels {
		return invalid("labels", "", fmt.Sprintf("there are %d labels; the limit is %d", len(labels), maxLabels), "use fewer")
	}
	for k, v := range labels {
		if !labelKeyPattern.MatchString(k) {
			return invalid("labels", k, "invalid label key", "use 1 to 63 lowercase letters, digits, '-' and '_', beginning with a letter")
		}
		if !labelValuePattern.MatchString(v) {
			return invalid("labels", v, "invalid label value", "use up to 63 lowercase letters, digits, '-' and '_'")
		}
	}
	return nil
}

func checkID(field, id string) error {
	if id == "" {
		return invalid(field, "", field+" is missing", "set it")
	}
	if !idPattern.MatchString(id) {
		return invalid(field, id, "invalid ID", "use 1 to 64 letters, digits, '-', '_' and '.'")
	}
	return nil
}

// About is the descriptive metadata of a resource.
type About struct {
	Name        string            `json:"name,omitempty"`
	Description string            `json:"description,omitempty"`
	Labels      map[string]string `json:"labels,omitempty"`
}

// AboutUpdate changes the named fields of a cloud, a folder or a group.
type AboutUpdate struct {
	ID string
	About
	// Fields selects what to change: FieldName, FieldDescription or FieldLabels.
	Fields []string
}

func (a *About) check() error {
	if err := checkName(a.Name); err != nil {
		return err
	}
	return a.checkDescriptionAndLabels()
}

// checkDescriptionAndLabels checks the description and the labels, but not the name.
func (a *About) checkDescriptionAndLabels() error {
	if err := checkDescription(a.Description); err != nil {
		return err
	}
	return checkLabels(a.Labels)
}

// Fields of About and of other resources, as named in updates.
const (
	FieldName        = "name"
	FieldDescription = "description"
	FieldLabels      = "labels"
	FieldTitle       = "title"
	FieldExpiresAt   = "expires_at"
	FieldScopes      = "scopes"
)

// update copies the named fields from about. An empty name leaves the name unchanged, as in Yandex
// Cloud's API.
func (a *About) update(about About, fields []string) {
	for _, f := range fields {
		switch f {
		case FieldName:
			if about.Name != "" {
				a.Name = about.Name
			}
		case FieldDescription:
			a.Description = about.Description
		case FieldLabels:
			a.Labels = about.Labels
		}
	}
}

// checkUpdate checks the fields of an update. The name may be empty.
func (a *About) checkUpdate() error {
	if a.Name != "" {
		if err := checkName(a.Name); err != nil {
			return err
		}
	}
	return a.checkDescriptionAndLabels()
}

// CheckName returns an error if name is not valid for a resource of the given kind. If kind is
// empty, it checks name as the login of a user.
func CheckName(kind, name string) error {
	switch {
	case kind == GroupKind:
		return checkGroupName(name)
	case kind != "":
		return checkName(name)
	case name == "" || !isText(name, maxLogin):
		return invalid("login", name, "invalid login", "use 1 to 256 bytes of printable text")
	}
	return nil
}

// CheckAbout returns an error if a resource's description or labels are invalid.
func CheckAbout(description string, labels map[string]string) error {
	a := About{Description: description, Labels: labels}
	return a.checkDescriptionAndLabels()
}

const (
	// maxRequestItems limits the length of a list of changes, checks, users or permissions in one request.
	maxRequestItems = 1000
	// maxSettingItems limits the length of a list in a resource's settings, such as scopes, audiences or
	// client IDs.
	maxSettingItems = 100
	// maxForeignID is the maximum length in bytes of an ID chosen by another system, such as a resource ID or
	// an external group ID.
	maxForeignID = 256
)
