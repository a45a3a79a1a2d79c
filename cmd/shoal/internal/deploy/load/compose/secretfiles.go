package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/docker/cli/cli/compose/convert"
	"github.com/docker/cli/cli/compose/types"

	"shoal.dev/shoal/internal/cluster"
)

// generateKey is the key of a secret whose value the swarm creates if its file is missing.
const generateKey = "x-generate"

// takeGeneratedSecrets adds a file's secrets with x-generate to a.generated.
func (a *adapter) takeGeneratedSecrets(f map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(mappingAt(f, "secrets"))) {
		secret := mappingAt(f, "secrets", name)
		if secret[generateKey] == nil || a.text(secret[generateKey]) == "false" {
			continue
		}

		isOtherSource := func(key string) bool { return key != "file" && secret[key] != nil && secret[key] != false }
		switch other := slices.IndexFunc(contentKeys, isOtherSource); {
		case a.text(secret[generateKey]) != "true":
			text := fmt.Sprintf("secrets.%s.%s: it must be true or false", name, generateKey)
			a.record(finding{text: text, fatal: true}, a.sources, "secrets", name, generateKey)
		case other >= 0:
			a.warnIgnored("the secret has `"+contentKeys[other]+"`", "secrets", name, generateKey)
		default:
			a.generated = append(a.generated, name)
			if secret["file"] == nil {
				secret["file"] = os.DevNull
			}
		}
	}
}

// takeFromSwarm reports whether a secret's value comes from the swarm and not from its file. That is so if the swarm
// generates the value, or if the file of a deployed secret is missing.
func (s *Stack) takeFromSwarm(name string) (bool, error) {
	a, secret := s.adapter, s.config.Secrets[name]
	if a.withholds(name) || secret.External.External || secret.Driver != "" {
		return false, nil
	}

	fullName := cmp.Or(secret.Name, s.namespace.Scope(name))
	mayGenerate := slices.Contains(a.generated, name)
	isMissing := a.isMissing(secret.File)
	if secret.File == os.DevNull {
		isMissing = mayGenerate // otherwise a variable or a command has the value
	}

	warn := func(format string) {
		text := fmt.Sprintf(format, filepath.Base(secret.File), name)
		a.record(finding{text: text}, a.sources, "secrets", name)
	}

	switch {
	case s.isBuildSecret(name) && a.bundle == nil: // the swarm gives no value back, and the client must send it to the builder
		return false, nil
	case mayGenerate && slices.Contains(a.Stored.GeneratedSecrets, fullName):
		// Somebody may have created the file to run the project with Compose.
		if !isMissing {
			warn("%s is ignored, because the swarm has generated secret %s: to change it, use 'shoal secret rotate'")
		}
		return true, s.addGeneratedSecret(name, secret)
	case !isMissing:
		return false, nil
	case a.bundle == nil && a.swarmHasSecret(fullName):
		warn("%s is missing, so secret %s keeps its deployed value")
		return true, nil
	case mayGenerate:
		return true, s.addGeneratedSecret(name, secret)
	}
	return false, nil
}

// swarmHasSecret reports whether a deploy has given the stack's secret a value that still exists.
func (a *adapter) swarmHasSecret(fullName string) bool {
	return slices.Contains(a.DeployedSecrets, fullName) || (a.HasKeptSecret != nil && a.HasKeptSecret(fullName))
}

// isMissing reports whether the file of a secret does not exist.
func (a *adapter) isMissing(path string) bool {
	var err error
	if a.bundle != nil {
		_, err = a.bundle.readFile(path)
	} else if path != os.DevNull {
		a.noteRead(path)
		_, err = os.Stat(path)
	}
	return errors.Is(err, fs.ErrNotExist)
}

func (s *Stack) isBuildSecret(name string) bool {
	return slices.ContainsFunc(s.Builds(), func(b *Build) bool {
		return slices.Contains(slices.Collect(maps.Values(b.Secrets)), name)
	})
}

func (s *Stack) addGeneratedSecret(name string, secret types.SecretConfig) error {
	secret.File = os.DevNull // docker/cli reads it
	specs, err := convert.Secrets(s.namespace, map[string]types.SecretConfig{name: secret})
	if err != nil {
		return err
	}

	spec := specs[0]
	spec.Data = nil
	s.GeneratedSecrets = append(s.GeneratedSecrets, spec)
	return cluster.ValidateSecretSpec(spec, true)
}
