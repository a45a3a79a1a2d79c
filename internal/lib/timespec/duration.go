package timespec

import (
	"fmt"
	"strings"
	"time"
)

// Duration parses a length of time, which may have days and weeks.
func Duration(text string) (time.Duration, error) {
	d, ok := parseAge(strings.TrimSpace(text))
	if !ok || d < 0 {
		return 0, fmt.Errorf("%q is not a duration such as 30s, 5m, 2h or 7d", text)
	}
	return d, nil
}

// Plain returns a duration in Go's spelling, which has no days. It keeps what it does not understand.
func Plain(text string) string {
	d, err := Duration(text)
	if _, goErr := time.ParseDuration(text); goErr == nil || err != nil {
		return text
	}
	return Format(d)
}

// Format returns a duration as one would type it, such as 5m or 1h30m.
func Format(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

// Flag is the value of a command-line flag that takes a [Duration].
type Flag time.Duration

// NewFlag sets *into to a default, and returns a flag's value that changes it.
func NewFlag(into *time.Duration, byDefault time.Duration) *Flag {
	*into = byDefault
	return (*Flag)(into)
}

// Set implements pflag.Value.
func (f *Flag) Set(text string) error {
	d, err := Duration(text)
	*f = Flag(d)
	return err
}

// Type implements pflag.Value.
func (*Flag) Type() string { return "duration" }

func (f *Flag) String() string { return Format(time.Duration(*f)) }

// Approximate formats a length of time in one unit, such as "14 min".
func Approximate(d time.Duration) string {
	switch {
	case d < 100*time.Second:
		return fmt.Sprintf("%.0f s", max(d, 0).Seconds())
	case d < 100*time.Minute:
		return fmt.Sprintf("%.0f min", d.Minutes())
	case d < 48*time.Hour:
		return fmt.Sprintf("%.0f h", d.Hours())
	}
	return fmt.Sprintf("%.0f days", d.Hours()/24)
}
