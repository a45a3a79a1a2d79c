package protocol

import "time"

// MaxClockOffset is the largest clock skew that goes unreported. Certificates tolerate ten minutes (pki.Leeway), but
// the order of merged logs suffers much sooner.
const MaxClockOffset = 30 * time.Second

// ClockOffset returns d if its magnitude exceeds [MaxClockOffset], and 0 otherwise.
func ClockOffset(d time.Duration) time.Duration {
	if d.Abs() > MaxClockOffset {
		return d
	}
	return 0
}
