package main

import (
	"time"

	"github.com/spf13/pflag"

	"shoal.dev/shoal/internal/lib/timespec"
)

// resolveTimes rewrites a command's --since and --until to RFC 3339, so that docker/cli's commands accept all forms
// of package timespec.
func resolveTimes(flags *pflag.FlagSet, now time.Time) error {
	// An error means that the command has no such flag, or that it is not a time.
	since, _ := flags.GetString("since")
	until, _ := flags.GetString("until")

	from, to, err := timespec.Range(since, until, now)
	if err != nil {
		return err
	}

	for name, t := range map[string]time.Time{"since": from, "until": to} {
		if t.IsZero() || t.Unix() == 0 { // the API takes "0" as no limit
			continue
		}
		if err := flags.Set(name, t.UTC().Format(time.RFC3339Nano)); err != nil {
			return err
		}
	}

	return nil
}

// daysValue is a duration flag of docker/cli that also takes days and weeks.
type daysValue struct{ pflag.Value }

// Set implements pflag.Value.
func (v daysValue) Set(text string) error { return v.Value.Set(timespec.Plain(text)) }

// acceptDays makes all durations among flags take the forms of package timespec, until [restoreDurations].
func acceptDays(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() == "duration" {
			f.Value = daysValue{f.Value}
		}
	})
}

// restoreDurations gives parsed flags their own values back, on whose types docker/cli's commands and the help depend.
func restoreDurations(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if v, ok := f.Value.(daysValue); ok {
			f.Value = v.Value
		}
	})
}
