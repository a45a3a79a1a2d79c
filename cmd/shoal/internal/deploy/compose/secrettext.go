package compose

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/textfile"
)

// PlainText returns a text without what Windows adds: UTF-16, a byte order mark, and the CR of its last line.
func PlainText(data []byte) []byte {
	data = textfile.ToUTF8(data)
	if line, ok := bytes.CutSuffix(data, []byte("\r\n")); ok {
		return append(bytes.Clone(line), '\n')
	}
	return data
}

// CleanSecretVariables makes [PlainText] of the secrets that services get only as variables. It refuses one that no
// variable can hold.
func (s *Stack) CleanSecretVariables() error {
	for i := range s.Secrets {
		secret := &s.Secrets[i]
		variable, services, isFile := s.findSecretUses(secret.Name)
		if variable == "" {
			continue
		}

		plain := PlainText(secret.Data)
		neverWorked := bytes.IndexByte(secret.Data, 0) >= 0
		for _, service := range services {
			if !isFile && !bytes.Equal(plain, secret.Data) &&
				(neverWorked || s.Corrects(service, "get secret "+secret.Name+" without its CR or byte order mark")) {
				secret.Data = plain
			}
		}

		if _, err := cluster.VariableValue(variable, secret.Data); err != nil {
			return fmt.Errorf("secret %s: %w", secret.Name, err)
		}
	}
	return nil
}

// findSecretUses returns a variable that a secret sets, the services that get it so, and whether any gets a file.
func (s *Stack) findSecretUses(secret string) (variable string, services []string, isFile bool) {
	for _, svc := range s.config.Services { // also those that the deploy leaves out
		for _, ref := range svc.Secrets {
			switch name, isVariable := strings.CutPrefix(ref.Target, "env:"); {
			case cmp.Or(s.config.Secrets[ref.Source].Name, s.namespace.Scope(ref.Source)) != secret:
			case isVariable:
				variable, services = name, append(services, svc.Name)
			default:
				isFile = true
			}
		}
	}
	return variable, services, isFile
}
