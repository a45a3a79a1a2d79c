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
		variable, isFile := s.findSecretUses(secret.Name)
		if variable == "" {
			continue
		}

		// The mode swarm keeps a value as it is, unless no variable could hold it.
		isUnusable := bytes.IndexByte(secret.Data, 0) >= 0
		keepsContent := secret.Data == nil
		if !isFile && !keepsContent && (s.IsComposeMode() || isUnusable) {
			secret.Data = PlainText(secret.Data)
		}

		if _, err := cluster.VariableValue(variable, secret.Data); err != nil {
			return fmt.Errorf("secret %s: %w", secret.Name, err)
		}
	}
	return nil
}

// findSecretUses returns a variable that a secret sets, and whether any service gets a file.
func (s *Stack) findSecretUses(secret string) (variable string, isFile bool) {
	for _, svc := range s.config.Services { // also those that the deploy leaves out
		for _, ref := range svc.Secrets {
			switch name, isVariable := strings.CutPrefix(ref.Target, "env:"); {
			case cmp.Or(s.config.Secrets[ref.Source].Name, s.namespace.Scope(ref.Source)) != secret:
			case isVariable:
				variable = name
			default:
				isFile = true
			}
		}
	}
	return variable, isFile
}
