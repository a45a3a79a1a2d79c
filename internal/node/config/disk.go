package config

import (
	"github.com/docker/go-units"

	"shoal.dev/shoal/internal/lib/diskbudget"
)

// DiskBudget returns the budget of a disk of size bytes. Explicit settings replace the default shares, and a share of 0
// for logs or the build cache means that the budget does not limit them. c must be valid.
func (c *Config) DiskBudget(size int64) diskbudget.Budget {
	b := diskbudget.Budget{Shares: diskbudget.SharesOf(size), CleanupPercent: c.DiskCleanup, FullPercent: c.DiskFull}
	parse := func(setting string) int64 {
		n, _ := units.RAMInBytes(setting)
		return max(n, 0)
	}

	if c.DiskCleanup == 0 {
		b.Logs = 0
	}
	if c.LogKeepSize != "" {
		b.RetainedLogs = parse(c.LogKeepSize)
	}
	if c.HistorySize != autoSize {
		b.History = parse(c.HistorySize)
	}

	cache, _ := c.BuildCachePolicy() // an invalid policy is the default one
	switch limits := cache.Limits; {
	case cache.Rules != nil:
		b.BuildCache = 0
	case limits.Reserved != 0 || limits.MaxUsed != 0 || limits.MinFree != 0:
		b.BuildCache = limits.MaxUsed
	}

	return b
}
