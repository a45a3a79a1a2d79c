package config

import (
	"errors"
	"fmt"
)

func (c *Config) validateCloud() error {
	if c.Cloud == nil {
		return nil
	}
	if err := c.Cloud.Validate(); err != nil {
		return fmt.Errorf("cloud: %w", err)
	}
	if c.Cloud.NeedsHelper() && c.SocketPath() == "" {
		return errors.New(`cloud: this provider needs the API on a socket: add "unix:///run/shoal.sock" to "hosts"`)
	}

	return nil
}
