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
