package shims

// BundlesDir returns the directory that has an entry for each task, named by its container's ID.
func (c *Config) BundlesDir() string { return c.bundlesDir() }
