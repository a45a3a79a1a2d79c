package config

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/lib/registryauth"
)

// awsHelper is the one helper that comes with Shoal, and lies beside shoald.
const awsHelper = "shoal-aws"

var validHelperName = regexp.MustCompile(`^\w[\w.-]*$`)

// validateCredentialHelpers checks patterns and names. A missing program is a warning, since it may be installed later.
func (c *Config) validateCredentialHelpers() error {
	for _, pattern := range slices.Sorted(maps.Keys(c.CredentialHelpers)) {
		if err := registryauth.CheckPattern(pattern); err != nil {
			return fmt.Errorf("credential-helpers: %w", err)
		}

		name := c.CredentialHelpers[pattern]
		if !validHelperName.MatchString(name) && !filepath.IsAbs(name) {
			return fmt.Errorf("credential-helpers: %q for %s: give the NAME of a program %sNAME, an absolute path, "+
				"or %s", name, pattern, registryauth.HelperPrefix, awsHelper)
		}

		if _, err := exec.LookPath(helperProgram(name)); err != nil {
			c.warnings = append(c.warnings, fmt.Sprintf(
				"credential-helpers: %s gets no credentials until %s is installed",
				pattern, helperProgram(name)))
		}
	}

	return nil
}

// HelperPrograms returns the programs of CredentialHelpers, by pattern.
func (c *Config) HelperPrograms() map[string]string {
	programs := map[string]string{}
	for pattern, name := range c.CredentialHelpers {
		programs[pattern] = helperProgram(name)
	}
	return programs
}

func helperProgram(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	if self, err := os.Executable(); err == nil && name == awsHelper {
		return filepath.Join(filepath.Dir(self), awsHelper)
	}
	return registryauth.HelperPrefix + strings.TrimPrefix(name, registryauth.HelperPrefix)
}
