package terminal

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"orthanc-oauth/internal/util/safefile"
)

// This file replaces those messages of cobra and pflag that do not tell a user what to change.

// These annotations of a flag name other flags. ValidateFlagCombinations enforces them.
const (
	requiresAnnotation = "requires"
	excludesAnnotation = "excludes"
)

// MarkFlagsRequireEachOther makes it a usage error to set only one of two flags.
func MarkFlagsRequireEachOther(cmd *cobra.Command, first, second string) {
	annotateFlag(cmd, first, requiresAnnotation, second)
	annotateFlag(cmd, second, requiresAnnotation, first)
}

// MarkFlagRequires makes it a usage error to set a flag without another one.
func MarkFlagRequires(cmd *cobra.Command, name, required string) {
	annotateFlag(cmd, name, requiresAnnotation, required)
}

// MarkFlagsExcludeEachOther makes it a usage error to set both of two flags.
func MarkFlagsExcludeEachOther(cmd *cobra.Command, first, second string) {
	annotateFlag(cmd, first, excludesAnnotation, second)
}

// AllowFlagsTogether undoes MarkFlagsExcludeEachOther.
func AllowFlagsTogether(cmd *cobra.Command, first, second string) {
	annotations := cmd.Flag(first).Annotations
	annotations[excludesAnnotation] = slices.DeleteFunc(annotations[excludesAnnotation], func(name string) bool { return name == second })
}

func annotateFlag(cmd *cobra.Command, name, annotation, other string) {
	flag := cmd.Flag(name)
	if flag.Annotations == nil {
		flag.Annotations = map[string][]string{}
	}
	flag.Annotations[annotation] = append(flag.Annotations[annotation], other)
}

// ValidateFlagCombinations returns an error if the command line lacks a flag that another flag
// requires, or has two flags that exclude each other.
func ValidateFlagCombinations(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		for _, other := range flag.Annotations[requiresAnnotation] {
			if err == nil && !cmd.Flags().Changed(other) {
				err = fmt.Errorf("--%s requires --%s", flag.Name, other)
			}
		}
		for _, other := range flag.Annotations[excludesAnnotation] {
			if cmd.Flags().Changed(other) {
				err = fmt.Errorf("--%s and --%s cannot be used together", flag.Name, other)
			}
		}
	})
	if err != nil {
		return err
	}
	return cmd.ValidateFlagGroups() // cobra checks its own groups only after this hook
}

// ExplainFlagError says which values a flag accepts, in place of the error of Go's parser.
func ExplainFlagError(_ *cobra.Command, err error) error {
	invalid, ok := errors.AsType[*pflag.InvalidValueError](err)
	if !ok {
		return err
	}
	expected, ok := map[string]string{
		"duration": "a number with a unit, such as 30s or 2m",
		"bool":     "true or false",
		"int":      "a whole number",
	}[invalid.GetFlag().Value.Type()]
	if !ok {
		return err
	}
	return fmt.Errorf("--%s %q is not valid; expected: %s", invalid.GetFlag().Name, invalid.GetValue(), expected)
}

// ExplainDetachedValue returns an error if a flag that takes no value is followed by one of the given
// words, as in --forward false. The parser would turn the flag on, and take the word for an argument.
// The map says for each word whether it means "on".
func ExplainDetachedValue(cmd *cobra.Command, args []string, words map[string]bool) error {
	for i := 0; i+1 < len(args) && args[i] != "--"; i++ {
		name, isFlag := strings.CutPrefix(args[i], "--")
		flag := cmd.Flag(name)
		if !isFlag || flag == nil {
			continue
		}
		if flag.Value.Type() != "bool" {
			i++ // The next word is this flag's value.
			continue
		}
		if isOn, isValue := words[strings.ToLower(args[i+1])]; isValue {
			return fmt.Errorf("--%s takes its value after an equals sign; write --%[1]s=%t", name, isOn)
		}
	}
	return nil
}

// RequireSubcommand rejects a misspelled subcommand, which would otherwise print the help and
// succeed. The noun says what the subcommands are to a user.
func RequireSubcommand(noun string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		var names []string
		for _, sub := range cmd.Commands() {
			if !sub.Hidden {
				names = append(names, sub.Name())
			}
		}
		return fmt.Errorf("unknown %s %q; choose one of: %s", noun, args[0], strings.Join(names, ", "))
	}
}

// AcceptOptionalFile accepts the arguments of a command whose only argument is [FILE].
func AcceptOptionalFile(_ *cobra.Command, args []string) error {
	if len(args) > 1 {
		return fmt.Errorf("unexpected argument %s", QuoteUnlessSecret(args[1]))
	}
	return nil
}

// RequireArgsFromUsage checks that args match the placeholders in cmd.Use, such as FILE. A trailing
// "..." allows more arguments.
func RequireArgsFromUsage(cmd *cobra.Command, args []string) error {
	uses, several := strings.CutSuffix(cmd.Use, "...")
	wanted := strings.Fields(uses)[1:]
	switch {
	case len(args) < len(wanted):
		return fmt.Errorf("the argument %s is missing", wanted[len(args)])
	case len(args) > len(wanted) && !several:
		return fmt.Errorf("unexpected argument %s", QuoteUnlessSecret(args[len(wanted)]))
	}
	return nil
}

// QuoteUnlessSecret quotes a wrong argument for an error message. It hides a long argument that is
// neither a plain word nor a path, because that may be a secret which was pasted by mistake.
func QuoteUnlessSecret(argument string) string {
	const minSecretLength = 16
	if len(argument) < minSecretLength || safefile.LooksLikeNewPath(argument) {
		return strconv.Quote(argument)
	}
	return "(not shown, because it could be a secret)"
}
