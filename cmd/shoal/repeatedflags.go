package main

import (
	"fmt"
	"io"

	"github.com/spf13/pflag"
)

// watchedValue is a flag with one value that notices when a later value replaces an earlier one.
type watchedValue struct {
	pflag.Value
	isSet, isReplaced bool
}

// Set implements pflag.Value.
func (v *watchedValue) Set(text string) error {
	if v.isSet && text != v.String() {
		v.isReplaced = true
	}
	v.isSet = true
	return v.Value.Set(text)
}

// watchRepeatedFlags watches the string flags until [warnOfRepeatedFlags]. The earlier value may have been a
// protection, such as a limit or a backup's dump command. --format is none, and is often given to override an alias.
func watchRepeatedFlags(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() == "string" && f.Name != "format" {
			f.Value = &watchedValue{Value: f.Value}
		}
	})
}

// warnOfRepeatedFlags names the parsed flags that have lost a value, and gives all flags their own values back. It
// prints no value, which could be a password.
func warnOfRepeatedFlags(w io.Writer, flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		v, ok := f.Value.(*watchedValue)
		if !ok {
			return
		}

		f.Value = v.Value
		if v.isReplaced {
			fmt.Fprintf(w, "WARNING: --%s takes one value, so only the last one applies.\n", f.Name)
		}
	})
}
