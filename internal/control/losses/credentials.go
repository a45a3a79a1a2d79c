package losses

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// passwordName matches the names of variables that hold a password or a key to data, such as POSTGRES_PASSWORD,
// RABBITMQ_DEFAULT_PASS, NEO4J_AUTH and N8N_ENCRYPTION_KEY. It leaves out API keys and tokens, which no volume keeps.
var passwordName = regexp.MustCompile(
	`(?i)(passw(or)?d|passphrase|(^|[^a-z])(pass|pw)|[^a-z](pwd|auth)|(encryption|master|secret|app)_?key(_base)?)$`)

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
func compareCredentials(before, after *Inventory) (found []Loss) {
	stored := slices.Concat(before.stored, after.stored)
	for _, old := range before.services {
		for _, s := range findSuccessors(old, before, after) {
			keepsData := func(target string) bool { return s.writesAt(target, old.data[target].location) }
			if slices.ContainsFunc(sortedKeys(old.data), keepsData) {
				found = slices.Concat(found, compareSecrets(old, s), comparePasswords(old, s, stored))
			}
		}
	}
	return found
}

// compareSecrets finds the secrets that change. A rotation is not seen here, because it updates the services itself.
func compareSecrets(old, s *service) (found []Loss) {
	for _, target := range sortedKeys(old.secrets) {
		had := old.secrets[target]
		if gets, ok := s.secrets[target]; ok && !bytes.Equal(had.value, gets.value) {
			found = append(found, Loss{
				Kind: shoalapi.AllowSecrets,
				Text: fmt.Sprintf("%s gets another value for secret %s, but its data may need the old one",
					s.name, had.name),
				Advice: "keep the deployed value, or change it with 'shoal secret rotate'",
			})
		}
	}
	return found
}

// comparePasswords finds the environment variables with a password that changes.
func comparePasswords(old, s *service, stored []cluster.Variable) (found []Loss) {
	had, has := old.environment(), s.environment()
	for _, name := range sortedKeys(had) {
		// findEmptiedValues and compareInputs report a value that is lost.
		if had[name] == "" || has[name] == "" || had[name] == has[name] {
			continue
		}

		isPassword := func(v cluster.Variable) bool {
			if passwordName.MatchString(name) {
				return containsValue(had[name], v.Value) || containsValue(has[name], v.Value)
			}
			return passwordName.MatchString(v.Name) && (had[name] == v.Value || has[name] == v.Value)
		}
		isStored := slices.ContainsFunc(stored, isPassword)
		if isStored || passwordName.MatchString(name) {
			found = append(found, Loss{
				Kind:   shoalapi.AllowSecrets,
				Text:   fmt.Sprintf("%s gets another value for %s, but its data may need the old one", s.name, name),
				Advice: "keep the deployed value, or first change the password in the program itself",
				// Pipelines rotate their own passwords through protected stacks, and rely on the exit code.
				OnlyWarns: !isStored,
			})
		}
	}
	return found
}

func containsValue(text, value string) bool {
	return text == value || (len(value) >= minContainedValue && strings.Contains(text, value))
}
