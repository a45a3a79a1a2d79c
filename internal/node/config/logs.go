package config

import (
	"fmt"

	"github.com/docker/go-units"
)

const (
	// minLogKeepBytes catches a size without a unit, which would delete everything.
	minLogKeepBytes = 1 << 20
	maxLogKeepDays  = 3650
)

func (c *Config) validateLogKeeping() error {
	n, err := units.RAMInBytes(c.LogKeepSize)
	if c.LogKeepSize != "" && (err != nil || n != 0 && n < minLogKeepBytes) {
		return fmt.Errorf(`log-keep-size: %q: give a size of at least 1MB, such as "2GB", or "0" to keep nothing`,
			c.LogKeepSize)
	}
	if c.LogKeepDays < 0 || c.LogKeepDays > maxLogKeepDays {
		return fmt.Errorf("log-keep-days: %d: give up to %d days, or 0 to keep nothing", c.LogKeepDays, maxLogKeepDays)
	}

	return nil
}
