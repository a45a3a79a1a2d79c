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
