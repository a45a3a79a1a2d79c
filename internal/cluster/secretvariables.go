package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/swarm"
)

// maxVariableSize is the kernel's limit on NAME=VALUE with its final NUL (MAX_ARG_STRLEN).
const maxVariableSize = 128 << 10

var variableName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,254}$`)
})

// SecretVariable returns the name of the variable, if a secret's target is env:NAME.
func SecretVariable(r *swarm.SecretReference) (name string, ok bool) {
	if r == nil || r.File == nil {
		return "", false
	}
	return strings.CutPrefix(r.File.Name, "env:")
}

// SetsVariable reports whether a list of NAME=VALUE gives the variable a value.
func SetsVariable(env []string, name string) bool {
	return slices.ContainsFunc(env, func(kv string) bool { return strings.HasPrefix(kv, name+"=") })
}

// validateSecretVariables checks the names of the variables that secrets set. Two secrets with one name are found as
// any other conflict of targets.
func validateSecretVariables(c *swarm.ContainerSpec) error {
	for _, r := range c.Secrets {
		name, ok := SecretVariable(r)
		switch {
		case !ok:
		case !variableName().MatchString(name):
			return invalidArgument("secret '%s': invalid target %q: a variable's name has up to 255 letters, digits "+
				"and underscores, and does not begin with a digit", r.SecretName, r.File.Name)
		case SetsVariable(c.Env, name):
			return invalidArgument("secret '%s' and the service's environment both set %s: remove one of them",
				r.SecretName, name)
		}
	}

	return nil
}

// VariableValue returns the value that a secret's payload gives a variable: all but one last newline. Errors do not
// reveal the payload.
func VariableValue(name string, payload []byte) ([]byte, error) {
	value := bytes.TrimSuffix(payload, []byte("\n"))
	if bytes.IndexByte(value, 0) >= 0 {
		return nil, errors.New("the variable " + name + " cannot hold a NUL byte: mount the secret as a file")
	}
	if len(name)+len("=")+len(value) >= maxVariableSize {
		return nil, fmt.Errorf("the variable %s cannot hold %d bytes, the limit is 128 KB: mount the secret as a file",
			name, len(value))
	}

	return value, nil
}
