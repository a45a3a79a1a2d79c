package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"

	"shoal.dev/shoal/internal/lib/timespec"
)

// wrappedValue stands in for a flag's value while the command line is parsed. A duration also takes days and weeks, a
// list takes several lines, and a string notices when a later value replaces an earlier one.
type wrappedValue struct {
	pflag.Value
	isSet, isReplaced bool
}

// Set implements pflag.Value.
func (v *wrappedValue) Set(text string) error {
	switch v.Type() {
	case "duration":
		text = timespec.Plain(text)
	case "string":
		v.isReplaced = v.isReplaced || (v.isSet && text != v.String())
		v.isSet = true
	default:
		text = joinLines(text)
	}
	return v.Value.Set(text)
}

// joinLines returns a list on one line. pflag reads a list as CSV, and silently drops all but its first line, as in
// --allow "$(cat addresses)".
func joinLines(list string) string {
	if !strings.ContainsAny(list, "\r\n") {
		return list
	}

	var entries []string
	for _, line := range strings.FieldsFunc(list, func(r rune) bool { return r == '\n' || r == '\r' }) {
		if entry := strings.Trim(line, ", \t\ufeff"); entry != "" {
			entries = append(entries, entry)
		}
	}
	return strings.Join(entries, ",")
}

// wrapValues gives the durations, lists and strings among flags a [wrappedValue], until [unwrapValues]. It leaves out
// --format, which is often given again to override an alias.
func wrapValues(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		kind := f.Value.Type()
		if kind == "duration" || strings.HasSuffix(kind, "Slice") || (kind == "string" && f.Name != "format") {
			f.Value = &wrappedValue{Value: f.Value}
		}
	})
}

// unwrapValues gives parsed flags their own values back, on whose types commands and the help depend. It names the
// flags that have lost a value, which may have been a protection, such as a limit or a backup's dump command. It prints
// no value, which could be a password.
func unwrapValues(warnings io.Writer, flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		v, ok := f.Value.(*wrappedValue)
		if !ok {
			return
		}

		f.Value = v.Value
		if v.isReplaced {
			fmt.Fprintf(warnings, "WARNING: --%s takes one value, so only the last one applies.\n", f.Name)
		}
	})
}
