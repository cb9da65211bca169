package iamcmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam"
)

// An argument describes a positional argument or a flag value. It determines how the value appears in the
// help, and how names in the value are resolved to IDs.
type argument struct {
	// placeholder represents the argument in the help.
	placeholder string

	// resolve replaces the names in the argument with IDs. It is nil if the argument cannot contain names.
	resolve func(r resolver, text string) (string, error)

	isOptional, isRepeated bool
}

// These are the arguments that accept names.
var (
	organizationArg       = argumentOfKind("organization")
	cloudArg              = argumentOfKind("cloud")
	folderArg             = argumentOfKind("folder")
	accountArg            = argumentOfKind("account")
	groupArg              = argumentOfKind("group")
	federationArg         = argumentOfKind("federation")
	workloadFederationArg = argumentOfKind("workload-federation")

	resourceArg     = argument{placeholder: "RESOURCE", resolve: resolver.resources}
	parentArg       = argument{placeholder: "PARENT", resolve: resolver.resources}
	resourcePathArg = argument{placeholder: "RESOURCE[,PARENT...]", resolve: resolver.resources}
	subjectArg      = argument{placeholder: "SUBJECT", resolve: resolver.subject}
	roleArg         = argument{placeholder: "ROLE", resolve: resolver.role}
	permissionArg   = argument{placeholder: "PERMISSION", resolve: resolver.role}
	userArg         = argument{placeholder: "USER", resolve: func(r resolver, text string) (string, error) { return r.single(iam.UserKind, "user", text) }}
)

// argumentOfKind returns an argument that names one kind of resource. The kind must be a key of shortKinds.
func argumentOfKind(short string) argument {
	return argument{
		placeholder: strings.ToUpper(short),
		resolve:     func(r resolver, text string) (string, error) { return r.single(shortKinds[short], short, text) },
	}
}

// textArg returns an argument that is passed to the command verbatim, without name resolution.
func textArg(placeholder string) argument { return argument{placeholder: placeholder} }

// optional returns a copy of the argument, marked as optional. Only optional arguments may follow it.
func (a argument) optional() argument {
	a.isOptional = true
	return a
}

// repeated returns a copy of the argument, marked as repeatable. It must be the command's last argument.
func (a argument) repeated() argument {
	a.isRepeated = true
	return a
}

// arguments lists the positional arguments of a command.
type arguments []argument

// declare adds the argument placeholders to cmd's usage line. If cmd.Args is not set, it also installs a
// check for the number of arguments.
func (list arguments) declare(cmd *cobra.Command) {
	var synopsis, closing string
	required := 0
	isOpen := false
	for _, a := range list {
		synopsis += " "
		if a.isOptional {
			synopsis += "["
			closing += "]"
		} else {
			required++
		}
		synopsis += a.placeholder
		if a.isRepeated {
			synopsis += "..."
			isOpen = true
		}
	}
	cmd.Use = cmd.Name() + synopsis + closing + strings.TrimPrefix(cmd.Use, cmd.Name())
	switch {
	case cmd.Args != nil:
	case isOpen:
		cmd.Args = cli.MinArgs(required)
	case required == len(list):
		cmd.Args = cli.ExactArgs(required)
	default:
		cmd.Args = betweenArgs(required, len(list))
	}
}

// addFlag adds a flag that takes this kind of argument. The argument's placeholder replaces the %s in the
// usage text.
func (a argument) addFlag(cmd *cobra.Command, text *string, name, usage string) {
	cmd.Flags().Var(&argumentValue{argument: a, text: text}, name, fmt.Sprintf(usage, "`"+a.placeholder+"`"))
}

// An argumentValue is the pflag.Value of a flag that accepts names.
type argumentValue struct {
	argument
	text *string
}

func (v *argumentValue) Type() string { return "string" }

func (v *argumentValue) String() string { return *v.text }

func (v *argumentValue) Set(text string) error {
	*v.text = text
	return nil
}

// optionalArg returns the only argument of a command, or "" if it has been omitted.
func optionalArg(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}
