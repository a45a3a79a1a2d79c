package destructive

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/passwords"
)

// minContainedValue is the length from which a stored value is recognized inside a longer one, as in neo4j/${PW}.
const minContainedValue = 4

type secret struct {
	name  string
	value []byte
}

func deriveSecrets(spec *swarm.ServiceSpec, values map[string][]byte) map[string]secret {
	secrets := map[string]secret{}
	for _, r := range containerOf(spec).Secrets {
		if r != nil && r.File != nil && values[r.SecretID] != nil {
			secrets[r.File.Name] = secret{r.SecretName, values[r.SecretID]}
		}
	}
	return secrets
}

// compareCredentials finds the secrets and passwords that change for a service with data. A database keeps the password
// that it was created with.
func compareCredentials(before, after *inventory) (found []Change) {
	stored := slices.Concat(before.Stored, after.Stored)
	for _, old := range before.services {
		for _, s := range findSuccessors(old, before, after) {
			keepsData := func(target string) bool { return s.writesAt(target, old.data[target].location) }
			if slices.ContainsFunc(sortedKeys(old.data), keepsData) || getsNewRules(old, s) {
				changed := append(compareSecrets(old, s), comparePasswords(old, s, stored)...)
				found = append(found, markNewRules(old, s, changed...)...)
			}
		}
	}
	return found
}

// compareSecrets finds the secrets that change. A rotation is not seen here, because it updates the services itself.
func compareSecrets(old, s *service) (found []Change) {
	for _, target := range sortedKeys(old.secrets) {
		had := old.secrets[target]
		if gets, ok := s.secrets[target]; ok && !bytes.Equal(had.value, gets.value) {
			found = append(found, ChangedSecret(s.name, had.name))
		}
	}
	return found
}

// ChangedSecret returns the finding for a service with data that gets another value for a secret.
func ChangedSecret(service, name string) Change {
	return Change{
		Code:   check.ChangedSecret,
		Kind:   shoalapi.AllowSecrets,
		Text:   fmt.Sprintf("%s gets another value for secret %s, but its data may need the old one", service, name),
		Advice: "keep the deployed value, or change it with 'shoal secret rotate'",
		Action: shoalapi.ActionRotateSecret,
	}
}

// comparePasswords finds the environment variables with a password that changes.
func comparePasswords(old, s *service, stored []cluster.Variable) (found []Change) {
	had, has := old.environment(), s.environment()
	for _, name := range sortedKeys(had) {
		// findEmptiedValues and compareInputs report a value that is lost.
		if had[name] == "" || has[name] == "" || had[name] == has[name] {
			continue
		}

		isPassword := func(v cluster.Variable) bool {
			if passwords.IsName(name) {
				return containsValue(had[name], v.Value) || containsValue(has[name], v.Value)
			}
			return passwords.IsName(v.Name) && (had[name] == v.Value || has[name] == v.Value)
		}
		isStored := slices.ContainsFunc(stored, isPassword)
		code := check.ChangedPassword
		if isStored {
			code = check.ChangedSecret
		}

		if isStored || passwords.IsName(name) {
			found = append(found, Change{
				Code:   code,
				Kind:   shoalapi.AllowSecrets,
				Text:   fmt.Sprintf("%s gets another value for %s, but its data may need the old one", s.name, name),
				Advice: "keep the deployed value, or first change the password in the program itself",
			})
		}
	}
	return found
}

// Lockout returns the finding for a newly generated password that replaces one which existing data may need.
func Lockout(l passwords.Lockout) Change {
	code := check.PossibleLockout
	if l.IsCertain {
		code = check.Lockout
	}

	return Change{
		Code: code,
		Kind: shoalapi.AllowSecrets,
		Text: fmt.Sprintf("%s gets a newly generated value for secret %s, but volume %s exists already, "+
			"and its data may need an earlier one", l.Service, l.Secret, l.Volume),
		Advice: "put the earlier value into the secret's file, or set the new password in the program afterwards. " +
			"If only a lost swarm had the value, restore that swarm instead (shoal docs backups#disaster-recovery)",
	}
}

func containsValue(text, value string) bool {
	return text == value || (len(value) >= minContainedValue && strings.Contains(text, value))
}
