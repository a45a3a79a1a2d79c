package cluster

import (
	"fmt"
	"path"
	"regexp"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// Exclusive size limits in bytes, from Swarm's control API.
const (
	MaxSecretSize = 500 * 1024
	maxConfigSize = 1000 * 1024
)

// templateDriver is the only templating driver, Go's text/template.
const templateDriver = "golang"

// Secret holds a secret's metadata. The payload is in the [SecretData] with the same ID, so that code that lists,
// serves or logs secrets cannot leak it.
type Secret struct {
	swarm.Secret
	StateVersion uint64 `json:",omitempty"`
	Versioned
}

// SecretData holds a secret's payload, which is immutable.
type SecretData struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`
	Data         []byte
}

// Config is a file that services share. Its contents are immutable.
type Config struct {
	swarm.Config
	StateVersion uint64 `json:",omitempty"`
	Versioned
}

func (*Secret) Kind() Kind     { return KindSecret }
func (*SecretData) Kind() Kind { return KindSecretData }
func (*Config) Kind() Kind     { return KindConfig }

func (s *Secret) Key() string     { return s.ID }
func (s *SecretData) Key() string { return s.ID }
func (c *Config) Key() string     { return c.ID }

func (s *Secret) GetMeta() *swarm.Meta     { return &s.Meta }
func (s *SecretData) GetMeta() *swarm.Meta { return &s.Meta }
func (c *Config) GetMeta() *swarm.Meta     { return &c.Meta }

func (s *Secret) GetStateVersion() *uint64     { return &s.StateVersion }
func (s *SecretData) GetStateVersion() *uint64 { return &s.StateVersion }
func (c *Config) GetStateVersion() *uint64     { return &c.StateVersion }

func (s *Secret) Clone() Object     { return deepCopy(s) }
func (s *SecretData) Clone() Object { return deepCopy(s) }
func (c *Config) Clone() Object     { return deepCopy(c) }

// MergeState does nothing, because the record has no state part.
func (*Secret) MergeState(Object) {}

// MergeState does nothing, because the record has no state part.
func (*SecretData) MergeState(Object) {}

// MergeState does nothing, because the record has no state part.
func (*Config) MergeState(Object) {}

// String describes the record without revealing the payload.
func (s *SecretData) String() string {
	return fmt.Sprintf("secret-data %s (%d bytes)", s.ID, len(s.Data))
}

// GoString keeps the payload out of %#v.
func (s *SecretData) GoString() string { return s.String() }

var secretOrConfigName = regexp.MustCompile(`^[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?$`)

// ValidateSecretSpec checks the spec of a new secret. Errors are InvalidArgument, with Docker's messages. A missing
// driver is detected only when a task needs the secret. Swarm refuses an empty secret, and Compose allows it.
func ValidateSecretSpec(s swarm.SecretSpec, mayBeEmpty bool) error {
	if err := validateSecretOrConfigName(s.Name); err != nil {
		return err
	}

	if d := s.Driver; d != nil {
		if d.Name == "" {
			return invalidArgument("secret driver must have a name")
		}
		if len(s.Data) > 0 {
			return invalidArgument("when using secret driver secret data must be empty: the driver %s keeps it", d.Name)
		}

		return validateTemplating(s.Templating)
	}

	if (len(s.Data) == 0 && !mayBeEmpty) || len(s.Data) >= MaxSecretSize {
		return invalidArgument("secret data must be larger than 0 and less than %d bytes", MaxSecretSize)
	}

	return validateTemplating(s.Templating)
}

// ValidateConfigSpec checks the spec of a new config. Errors are InvalidArgument, with Docker's messages.
func ValidateConfigSpec(c swarm.ConfigSpec, mayBeEmpty bool) error {
	if err := validateSecretOrConfigName(c.Name); err != nil {
		return err
	}
	if (len(c.Data) == 0 && !mayBeEmpty) || len(c.Data) >= maxConfigSize {
		return invalidArgument("config data must be larger than 0 and less than %d bytes", maxConfigSize)
	}
	return validateTemplating(c.Templating)
}

func validateSecretOrConfigName(name string) error {
	switch {
	case name == "":
		return invalidArgument("name must be provided")
	case len(name) > 64 || !secretOrConfigName.MatchString(name):
		return invalidArgument(
			"invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, " +
				"and the start and end character must be [a-zA-Z0-9]")
	}
	return nil
}

func validateTemplating(d *swarm.Driver) error {
	if d == nil || d.Name == templateDriver {
		return nil
	}
	return invalidArgument("unrecognized template type %q: only %q is supported", d.Name, templateDriver)
}

// SecretTarget returns the path of a secret's file in a container. Relative names are resolved against /run/secrets.
func SecretTarget(name string) string {
	if path.IsAbs(name) {
		return path.Clean(name)
	}
	return path.Join("/run/secrets", name)
}

// ConfigTarget returns the path of a config's file in a container. Relative names are resolved against the root.
func ConfigTarget(name string) string { return path.Join("/", name) }

// validateFileReferences checks that references to secrets and configs are well formed, but not that they resolve.
func validateFileReferences(s *swarm.ServiceSpec) error {
	c := s.TaskTemplate.ContainerSpec
	if c == nil {
		return nil
	}

	taken := map[string]string{} // target path -> name of the secret or config
	for _, r := range c.Secrets {
		switch {
		case r == nil || r.SecretID == "" || r.SecretName == "":
			return invalidArgument("malformed secret reference")
		case r.File == nil:
			return invalidArgument("malformed secret reference, no target provided")
		case strings.Trim(r.File.Name, "/.") == "":
			return invalidArgument("malformed file secret reference, invalid target file name provided")
		}

		f := r.File
		err := validateFileTarget("secret", r.SecretName, SecretTarget(f.Name), f.Name, f.UID, f.GID, taken)
		if err != nil {
			return err
		}
	}

	for _, r := range c.Configs {
		switch {
		case r == nil || r.ConfigID == "" || r.ConfigName == "":
			return invalidArgument("malformed config reference")
		case r.File == nil && r.Runtime == nil:
			return invalidArgument("invalid Config: either File or Runtime should be set")
		case r.File != nil && r.Runtime != nil:
			return invalidArgument("invalid Config: cannot specify both File and Runtime")
		case r.File == nil:
			continue // a runtime config has no file
		case strings.Trim(r.File.Name, "/.") == "":
			return invalidArgument("malformed file config reference, invalid target file name provided")
		}

		f := r.File
		err := validateFileTarget("config", r.ConfigName, ConfigTarget(f.Name), f.Name, f.UID, f.GID, taken)
		if err != nil {
			return err
		}
	}

	return validateSecretVariables(c)
}

// validateFileTarget checks a file's owner and that no other file has its path, which it adds to taken. given is the
// path as the user wrote it, and target its absolute form.
func validateFileTarget(kind, name, target, given, uid, gid string, taken map[string]string) error {
	if other, ok := taken[target]; ok {
		return invalidArgument("%s references '%s' and '%s' have a conflicting target: '%s'", kind, other, name, given)
	}

	taken[target] = name
	for _, id := range []string{uid, gid} {
		if _, err := ParseFileOwner(id); err != nil {
			return invalidArgument("%s '%s': invalid owner %q of its file: a UID or GID must be a number",
				kind, name, id)
		}
	}

	return nil
}

// ParseFileOwner parses the UID or GID in a secret or config reference. "" means 0.
func ParseFileOwner(id string) (int, error) {
	if id == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(id, 10, 31)
	return int(n), err
}
